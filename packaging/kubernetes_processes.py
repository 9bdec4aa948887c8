"""Does with processes what Helm and Kubernetes do with the objects of the chart.

It runs hooks, creates, replaces and deletes the pods of StatefulSets, restarts containers that have exited, keeps volumes,
and writes the names of Services into /etc/hosts. It follows the documentation of Kubernetes, and has not been compared with
a real cluster. It has no scheduler, no load balancer and no limits of resources, and does not enforce network policies.
"""

import dataclasses
import itertools
import json
import re
import shutil
import subprocess
import uuid

import yaml
from containers import HERE, PASSWORD, SECRET, Container, expect, run
from harness import MOVES_SECONDS_MAX, PROGRAM, end, wait_until

CHART = HERE / "helm/daybook"
VERSION = "1.35.0"
HOSTNAME_ANNOTATION = "external-dns.alpha.kubernetes.io/hostname"
# kubernetes-validate has no schemas for these.
CUSTOM_KINDS = ["ServiceMonitor", "PrometheusRule"]
HOSTS_FILE_BYTES = 16384


@dataclasses.dataclass
class Pod:
    name: str
    template: dict
    labels: dict
    container: Container
    init_containers: list
    process: subprocess.Popen = None
    restarts: int = 0


class Kubernetes:
    """All releases of a test. They share one network and one CA."""

    def __init__(self, root):
        self.root, self.releases, self.pod_numbers = root, [], itertools.count(2)

    def wait_until(self, what, look):
        """Restarts the containers that exit meanwhile."""
        def step():
            for pod in [pod for release in self.releases for pod in release.pods.values() if pod.process.poll() is not None]:
                pod.process, pod.restarts = pod.container.start(PROGRAM), pod.restarts + 1
            return look()

        return wait_until(what, step, MOVES_SECONDS_MAX, pause_seconds=0.5)

    def publish_names(self):
        """Overwrites the file in place, so that no reader finds it empty."""
        lines = "".join(f"{address} {name}\n" for release in self.releases for name, address in release.names())
        with (self.root / "hosts").open("r+") as file:
            file.write(lines.ljust(HOSTS_FILE_BYTES, "\n"))


class Release:
    def __init__(self, kubernetes, name, namespace, outside_domain="example.test"):
        self.kubernetes, self.name, self.namespace = kubernetes, name, namespace
        self.root, self.objects, self.pods = kubernetes.root / namespace, {}, {}
        kubernetes.releases.append(self)

        authority = kubernetes.root / "authority"
        hosts = [f"*.{name}-members.{namespace}.svc", f"{name}.{namespace}.svc", f"{name}-serving.{namespace}.svc", f"*.{outside_domain}"]
        run(PROGRAM, "cert", "dev", authority, *(f"--host={host}" for host in hosts))
        files = {"tls.crt": "node.crt", "tls.key": "node.key", "ca.crt": "ca.crt", "ca.key": "ca.key"}
        self.secrets = {"daybook": {"admin-password": PASSWORD, "cluster-secret": SECRET},
                        "daybook-tls": {key: (authority / file).read_text() for key, file in files.items()}}
        self.ca = authority / "ca.crt"

    def template(self, values, version=VERSION):
        command = ["helm", "template", self.name, CHART, "--namespace", self.namespace, "--kube-version", version, "--values=-"]
        return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)

    def render(self, values):
        rendered = self.template(values)
        expect(f"exit code of helm template with the output {rendered.stderr!r}", rendered.returncode, 0)
        self.objects = {(found["kind"], found["metadata"]["name"]): found for found in yaml.safe_load_all(rendered.stdout) if found}

    def validate(self):
        path = self.kubernetes.root / "rendered.yaml"
        path.write_text(yaml.safe_dump_all(found for (kind, _), found in self.objects.items() if kind not in CUSTOM_KINDS))
        run("kubernetes-validate", "--strict", path)

    def of_kind(self, wanted):
        return [found for (kind, _), found in self.objects.items() if kind == wanted]

    def install(self, values):
        self.render(values)
        self.reconcile()

    def upgrade(self, values):
        """Returns False, and changes nothing, if a hook fails."""
        before = self.objects
        self.render(values)
        after, self.objects = self.objects, before

        hooks = [found for found in after.values() if "pre-upgrade" in found["metadata"].get("annotations", {}).get("helm.sh/hook", "")]
        if not all(self.run_job(hook["spec"]) for hook in hooks):
            return False
        self.objects = after
        self.reconcile()
        return True

    def uninstall(self):
        for name in list(self.pods):
            self.delete_pod(name)

    def reconcile(self, restarts_all=False, after_each=lambda: None):
        """Scales first. Then replaces the outdated pods from the last to the first, each when all are ready."""
        wanted = {pod.name: pod for pod in self.wanted_pods()}
        for name in self.pods.keys() - wanted.keys():
            self.delete_pod(name)
        outdated = [name for name in wanted if name in self.pods and (restarts_all or self.pods[name].template != wanted[name].template)]
        self.create_pods([pod for name, pod in wanted.items() if name not in self.pods])

        for name in reversed(outdated):
            self.delete_pod(name)
            self.create_pods([wanted[name]])
            after_each()

    def create_pods(self, pods):
        for pod in pods:
            for container in pod.init_containers:
                container.address = pod.container.address
                expect(f"exit code of an init container of {pod.name}", container.start(PROGRAM).wait(), 0)
            self.pods[pod.name] = pod
        self.kubernetes.publish_names()

        for pod in pods:
            pod.process = pod.container.start(PROGRAM)
        self.kubernetes.wait_until(f"ready pods in {self.namespace}", lambda: all(pod.container.is_ready() for pod in self.pods.values()))

    def delete_pod(self, name):
        end(self.pods.pop(name).process)
        self.kubernetes.publish_names()

    def run_job(self, spec):
        """Returns whether the Job has succeeded. Its PATH has only the programs of the image."""
        programs = self.root / "bin"
        if not programs.exists():
            programs.mkdir(parents=True)
            (programs / "daybook").symlink_to(PROGRAM)
            (programs / "curl").symlink_to(shutil.which("curl"))

        pod = spec["template"]["spec"]
        [declared] = pod["containers"]
        container = self.container(pod, declared, f"job-{uuid.uuid4()}", {})
        container.volumes["/usr/bin"] = programs
        container.environment["PATH"] = "/usr/bin"
        shell, *arguments = [expand(word, container.environment) for word in declared["command"]]

        for _ in range(spec["backoffLimit"] + 1):
            process = container.start(shell, *arguments, stdout=None)
            self.kubernetes.wait_until(f"the Job {declared['name']}", lambda: process.poll() is not None)
            if process.returncode == 0:
                return True
        return False

    def wanted_pods(self):
        for found in self.of_kind("StatefulSet"):
            spec = found["spec"]
            for index in range(spec["replicas"]):
                yield self.pod(spec, f"{found['metadata']['name']}-{index}", index)

    def pod(self, spec, name, index):
        template = spec["template"]
        labels = template["metadata"]["labels"] | {"statefulset.kubernetes.io/pod-name": name, "topology.kubernetes.io/zone": f"zone-{index % 3}"}
        fields = {"metadata.name": name, "metadata.uid": str(uuid.uuid4())} | {f"metadata.labels['{key}']": value for key, value in labels.items()}
        [declared] = template["spec"]["containers"]

        container = self.container(template["spec"], declared, name, fields)
        container.host = f"{name}.{spec['serviceName']}.{self.namespace}.svc"
        container.address = "127.1.{}.{}".format(*divmod(next(self.kubernetes.pod_numbers), 256))
        ports = {port["name"]: port["containerPort"] for port in declared["ports"]}
        requests = [declared[f"{kind}Probe"]["httpGet"] for kind in ["startup", "liveness", "readiness"]]
        # Kubernetes calls the address of the pod, and does not verify the certificate.
        container.probes = [["curl", "-fk", f"{get['scheme']}://0.0.0.0:{ports[get['port']]}{get['path']}"] for get in requests]

        first = [self.container(template["spec"], each, name, fields) for each in template["spec"].get("initContainers", [])]
        return Pod(name, template, labels, container, first)

    def container(self, pod, declared, name, fields):
        environment = {}
        for variable in declared["env"]:
            expect(f"{variable['name']} is set twice", variable["name"] in environment, False)
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                environment[variable["name"]] = fields[source["fieldRef"]["fieldPath"]]
            elif reference := source.get("secretKeyRef"):
                if reference["key"] in self.secrets[reference["name"]] or not reference.get("optional"):
                    environment[variable["name"]] = self.secret(reference)
            else:
                environment[variable["name"]] = expand(variable["value"], environment)

        volumes = {mount["mountPath"]: self.volume(pod, mount["name"], name) for mount in declared["volumeMounts"]}
        container = Container(name, declared.get("args", []), environment, volumes, [])
        container.check_has_no_ca_key()
        return container

    def secret(self, reference):
        return self.secrets[reference["name"]][reference["key"]]

    def volume(self, pod, name, pod_name):
        """A volume that the pod does not declare is a claim of its StatefulSet."""
        declared = {volume["name"]: volume for volume in pod["volumes"]}
        volume = declared.get(name, {"persistentVolumeClaim": {"claimName": f"{name}-{pod_name}"}})
        if claim := volume.get("persistentVolumeClaim"):
            directory = self.root / "claims" / claim["claimName"]
            (directory / "lost+found").mkdir(parents=True, exist_ok=True)
            return directory

        directory = self.root / "volumes" / str(uuid.uuid4())
        directory.mkdir(parents=True)
        if secret := volume.get("secret"):
            content = self.secrets[secret["secretName"]]
            for item in secret.get("items") or [{"key": key, "path": key} for key in content]:
                (directory / item["path"]).write_text(content[item["key"]])
        return directory

    def selected(self, selector):
        return [pod for pod in self.pods.values() if selector.items() <= pod.labels.items()]

    def names(self):
        """Pairs of a name and an address. A Service that has an address of its own leads to its first pod."""
        for service in self.of_kind("Service"):
            metadata, spec = service["metadata"], service["spec"]
            domain, pods = f"{metadata['name']}.{self.namespace}.svc", self.selected(spec["selector"])
            if spec.get("clusterIP") == "None":
                expect("members are named before they are ready", spec["publishNotReadyAddresses"], True)
                yield from ((f"{pod.name}.{domain}", pod.container.address) for pod in pods)
            elif pods:
                yield metadata.get("annotations", {}).get(HOSTNAME_ANNOTATION, domain), pods[0].container.address


def expand(text, environment):
    """Replaces $(NAME) and $$ as Kubernetes does."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: environment.get(found[1], found[0]) if found[1] else "$", text)
