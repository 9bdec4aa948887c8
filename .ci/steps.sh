# What .ci/run and .ci/long share: the environment, the steps that install and compile, and the loop over steps.
# The step `a-b` is the function `step_a_b`. It stops at its first failed command.

# Incremental compilation only costs time and disk space in a clean build.
[[ -d target/debug ]] || export CARGO_INCREMENTAL=0
export CARGO_TERM_COLOR=never CARGO_TERM_PROGRESS_WHEN=never
unset CARGO_TARGET_DIR
# Clippy compiles our crates as part of the full build, so dependencies are not processed a second time for it.
export RUSTC_WORKSPACE_WRAPPER=clippy-driver
# What `cargo xtask` sets for a script. The steps call the scripts directly, because `cargo run` would wait for the build.
export PATH=$PWD/target/tools/bin:$PATH PYTHONPATH=$PWD/tests
export DAYBOOK=$PWD/target/debug/daybook

# Installs the Debian package of each missing tool.
step_packages() {
    local packages=() pair sudo=()
    for pair in c++:g++ make cmake pkg-config kcat curl openssl sslscan dpkg-shlibdeps:dpkg-dev javac:openjdk-17-jdk-headless mvn:maven node:nodejs npm chromium; do
        command -v "${pair%:*}" >/dev/null || packages+=("${pair#*:}")
    done
    python3 -c 'import ensurepip, venv' 2>/dev/null || packages+=(python3-venv)
    /usr/bin/python3 -c 'import yaml' 2>/dev/null || packages+=(python3-yaml)
    compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null || packages+=(postgresql)
    command -v mariadb-install-db >/dev/null || packages+=(mariadb-server-core mariadb-client-core)

    if ((${#packages[@]})); then
        ((EUID == 0)) || sudo=(sudo)
        "${sudo[@]}" apt-get update -qq
        "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
    fi
    { cargo fmt --version && cargo clippy --version; } || rustup component add rustfmt clippy
}

step_cache() { .ci/cache restore; }

step_tools() {
    local packages=(cargo-deny=0.19.0 cargo-nextest=0.9.132 ruff=0.16.9 seaweedfs=4.18 kubernetes-helm=4.2.0 docker-compose=5.5.1
        mdbook=0.5.2 actionlint=1.7.12)
    local validator=kubernetes-validate==1.37.0
    mkdir -p target/tools/bin
    cd -P target/tools
    [[ $(cat installed 2>/dev/null) != "${packages[*]} $validator" ]] || return 0

    rm -rf conda venv installed
    micromamba create --yes --quiet --prefix "$PWD/conda" --channel conda-forge "${packages[@]}"
    # Only these: the environment also contains a Python and an OpenSSL.
    ln -sf ../conda/bin/{cargo-deny,cargo-nextest,ruff,weed,helm,docker-compose,mdbook,actionlint} bin/
    python3 -m venv venv
    venv/bin/pip install --quiet "$validator"
    ln -sf ../venv/bin/kubernetes-validate bin/
    echo "${packages[*]} $validator" >installed
}

step_install_clients() {
    RUSTC_WORKSPACE_WRAPPER='' tests/clients/run --prepare
    tests/sinks/run --prepare
    tests/sources/run --prepare
    tests/monitoring/run --prepare
    examples/run bank --prepare
}

# A warning fails the step but not the build, so that the tests still run.
step_build() {
    mkdir -p target
    cargo build --locked --workspace --bins --tests --examples --bench '*' --keep-going --message-format json-render-diagnostics \
        2>&1 >target/build.json | tee target/build.log
    .ci/cache save <target/build.json

    if grep -E '^warning: .* generated [0-9]+ warning' target/build.log; then
        return 1
    fi
}

# Each argument is a step, or several steps joined by `+`, which run at the same time. In `a+b,c`, the steps b and c run
# one after the other, beside a. Every step runs even if an earlier one failed, so that one run reports all failures.
run_steps() {
    local group name sequence sequences
    for name in ${*//[+,]/ }; do
        declare -F "step_${name//-/_}" >/dev/null && continue
        echo "ci: $name is not a step; use one of: $(compgen -A function step_ | cut -c6- | tr '_\n' '- ')" >&2
        return 2
    done
    logs=$(mktemp -d)
    trap 'rm -rf "$logs"' EXIT

    for group; do
        IFS=+ read -ra sequences <<<"$group"
        for sequence in "${sequences[@]:1}"; do
            run_sequence "$sequence" "beside ${sequences[0]}" >"$logs/$sequence.log" &
        done
        run_sequence "${sequences[0]}" ""
        wait
        for sequence in "${sequences[@]:1}"; do
            cat "$logs/$sequence.log"
        done
    done

    local status=0
    printf '\n%-18s %7s  %s\n' step seconds result
    for name in ${*//[+,]/ }; do
        cat "$logs/$name.row"
        grep -qw ok "$logs/$name.row" || status=1
    done
    printf '%-18s %7d  %s\n' total "$SECONDS" "$( ((status)) && echo FAILED || echo ok)"
    return "$status"
}

run_sequence() {
    local name
    for name in ${1//,/ }; do
        run_step "$name" "$2"
    done
}

run_step() {
    local name=$1 note=$2 start=$SECONDS result=ok
    echo "=== $name"
    # Bash ignores `set -e` inside a condition, so the status is tested afterwards.
    (set -e; "step_${name//-/_}") </dev/null 2>&1
    (($? == 0)) || result=FAILED

    echo "=== $name: $result, $((SECONDS - start)) s"
    printf '%-18s %7d  %-6s  %s\n' "$name" $((SECONDS - start)) "$result" "$note" >"$logs/$name.row"
}
