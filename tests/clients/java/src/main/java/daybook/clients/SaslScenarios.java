package daybook.clients;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.DescribeConsumerGroupsOptions;
import org.apache.kafka.clients.admin.DescribeTopicsOptions;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialDeletion;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.errors.ClusterAuthorizationException;
import org.apache.kafka.common.errors.GroupAuthorizationException;
import org.apache.kafka.common.errors.ResourceNotFoundException;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.errors.TransactionalIdAuthorizationException;
import org.apache.kafka.common.errors.UnacceptableCredentialException;

/** The client and the tools with TLS and sign-in. python/with_sasl.py creates the users and rules. */
final class SaslScenarios {
    private static final String CERTS = System.getenv("CLIENTS_CERTS");
    private static final String MODULES = "org.apache.kafka.common.security.";

    static void add(Map<String, Main.Scenario> scenarios) {
        scenarios.put("plain", admin -> roundTrip(alice(admin, "PLAIN")));
        scenarios.put("scram_256", admin -> roundTrip(alice(admin, "SCRAM-SHA-256")));
        scenarios.put("scram_512", admin -> roundTrip(alice(admin, "SCRAM-SHA-512")));
        scenarios.put("oauthbearer", admin -> roundTrip(as(admin, oauth("service"))));
        scenarios.put("certificate", admin -> roundTrip(as(admin, tls("SSL", "ssl.keystore.type", "PEM",
                "ssl.keystore.certificate.chain", Files.readString(Path.of(CERTS, "carol.pem")),
                "ssl.keystore.key", Files.readString(Path.of(CERTS, "carol.key"))))));
        scenarios.put("wrong_password", admin -> isRefused(as(admin, password("SCRAM-SHA-256", "alice", "wrong"))));
        scenarios.put("wrong_token", admin -> isRefused(as(admin, oauth("service-elsewhere"))));
        scenarios.put("denied", SaslScenarios::denied);
        scenarios.put("reauthentication", SaslScenarios::reauthentication);
        scenarios.put("kafka_acls", SaslScenarios::kafkaAcls);
        scenarios.put("kafka_configs_users", SaslScenarios::kafkaConfigs);
    }

    static Map<String, String> administrator() {
        return password("PLAIN", "admin", System.getenv("CLIENTS_PASSWORD"));
    }

    private static void roundTrip(Session user) throws Exception {
        String topic = user.topic(1);
        user.fill(topic, 0, 2);
        var consumer = user.consumer("group.id", topic);
        consumer.subscribe(List.of(topic));
        Check.equal(List.of("0", "1"), Session.values(Session.poll(consumer, 2)), "the records");
        consumer.commitSync();
    }

    private static void isRefused(Session user) {
        Check.fails(SaslAuthenticationException.class, "signing in", () -> user.admin.listTopics().names().get());
    }

    private static void denied(Session admin) throws Exception {
        Session alice = alice(admin, "PLAIN");
        String secret = admin.topic(1);
        String own = alice.topic(1);
        Check.that(!alice.admin.listTopics().names().get().contains(secret), "the topic is not listed");
        Check.fails(TopicAuthorizationException.class, "write", () -> alice.fill(secret, 0, 1));
        Check.fails(TopicAuthorizationException.class, "read", () -> alice.readAll(secret));
        Check.fails(TopicAuthorizationException.class, "delete", () -> alice.admin.deleteTopics(List.of(secret)).all().get());
        Check.fails(GroupAuthorizationException.class, "group", () -> alice.admin.deleteConsumerGroups(List.of(secret)).all().get());
        Check.fails(ClusterAuthorizationException.class, "ACLs", () -> alice.admin.describeAcls(AclBindingFilter.ANY).values().get());
        Check.fails(TransactionalIdAuthorizationException.class, "transaction", () -> alice.producer("transactional.id", secret).initTransactions());

        var producer = alice.producer("transactional.id", own);
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(own, Session.bytes("x")));
        producer.commitTransaction();
        var consumer = alice.consumer("group.id", own, "group.protocol", "consumer");
        consumer.subscribe(new SubscriptionPattern(own + "|" + secret));
        Session.poll(consumer, 1);
        Check.equal(Set.of(new TopicPartition(own, 0)), consumer.assignment(), "what the pattern matches");
    }

    /** The connection signs in again before its token expires (KIP-368). */
    private static void reauthentication(Session admin) throws Exception {
        String topic = alice(admin, "PLAIN").topic(1);
        var settings = oauth("service-brief");
        settings.put("sasl.login.refresh.window.factor", "0.5");
        var producer = admin.producer(settings.entrySet().stream().flatMap(e -> Stream.of(e.getKey(), e.getValue())).toArray(String[]::new));
        Check.eventually("a renewed session", () -> {
            boolean isRenewed = producer.metrics().values().stream().anyMatch(
                    metric -> metric.metricName().name().equals("successful-reauthentication-total") && (double) metric.metricValue() > 0);
            producer.send(new ProducerRecord<>(topic, Session.bytes("x"))).get();
            return isRenewed;
        });
    }

    private static void kafkaAcls(Session admin) throws Exception {
        Session alice = alice(admin, "PLAIN");
        String topic = admin.topic(1);
        String rule = "--allow-principal User:alice --topic " + topic;
        tool(admin, "AclCommand", "--add --producer " + rule);
        tool(admin, "AclCommand", "--add --consumer --resource-pattern-type prefixed --group " + topic + " " + rule);
        tool(admin, "AclCommand", "--add --deny-principal User:* --deny-host 127.0.0.1 --operation Create --topic " + topic);
        Check.eventually("the rules apply", () -> rules(admin, "match", topic) == 6);
        Check.equal(List.of(4L, 2L, 0L), List.of(rules(admin, "literal", topic), rules(admin, "match", topic + "x"), rules(admin, "any", topic + "x")), "filters");
        alice.fill(topic, 0, 1);
        var consumer = alice.consumer("group.id", topic + "-group");
        consumer.subscribe(List.of(topic));
        Session.poll(consumer, 1);

        var topics = alice.admin.describeTopics(List.of(topic), new DescribeTopicsOptions().includeAuthorizedOperations(true)).allTopicNames().get();
        Check.equal("[READ, WRITE, DESCRIBE]", new TreeSet<>(topics.get(topic).authorizedOperations()).toString(), "on the topic");
        var groups = alice.admin.describeConsumerGroups(List.of(topic + "-group"), new DescribeConsumerGroupsOptions().includeAuthorizedOperations(true));
        Check.equal("[READ, DESCRIBE]", new TreeSet<>(groups.all().get().get(topic + "-group").authorizedOperations()).toString(), "on the group");
        var options = new DescribeClusterOptions().includeAuthorizedOperations(true);
        Check.equal(0, alice.admin.describeCluster(options).authorizedOperations().get().size(), "on the cluster");
        Check.equal(7, admin.admin.describeCluster(options).authorizedOperations().get().size(), "of an administrator");

        tool(admin, "AclCommand", "--remove --force --resource-pattern-type match --topic " + topic);
        Check.eventually("the rules are removed", () -> rules(admin, "match", topic) == 0);
        Check.fails(TopicAuthorizationException.class, "an open consumer", () -> Session.poll(consumer, 1));
    }

    private static long rules(Session admin, String pattern, String topic) throws Exception {
        String listed = tool(admin, "AclCommand", "--list --resource-pattern-type " + pattern + " --topic " + topic);
        return listed.lines().filter(line -> line.contains("principal=")).count();
    }

    private static void kafkaConfigs(Session admin) throws Exception {
        String name = admin.name();
        String user = "--entity-type users --entity-name " + name;
        tool(admin, "ConfigCommand", user + " --alter --add-config SCRAM-SHA-512=[iterations=8192,password=pw]");
        Check.eventually("the user is described", () -> tool(admin, "ConfigCommand", user + " --describe").contains("SCRAM-SHA-512=iterations=8192"));
        Check.equal(Set.of(), as(admin, password("SCRAM-SHA-512", name, "pw")).admin.listTopics().names().get(), "topics of a new user");
        tool(admin, "ConfigCommand", user + " --alter --delete-config SCRAM-SHA-512");
        Check.eventually("the user is not listed", () -> !admin.admin.describeUserScramCredentials().users().get().contains(name));
        isRefused(as(admin, password("SCRAM-SHA-512", name, "pw")));
        Check.fails(ResourceNotFoundException.class, "deleting twice", () -> admin.admin.alterUserScramCredentials(
                List.of(new UserScramCredentialDeletion(name, ScramMechanism.SCRAM_SHA_512))).all().get());
        Check.fails(UnacceptableCredentialException.class, "few iterations", () -> admin.admin.alterUserScramCredentials(
                List.of(new UserScramCredentialUpsertion(name, new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 100), "pw"))).all().get());
    }

    private static String tool(Session admin, String tool, String words) throws Exception {
        Path file = Path.of(CERTS, "admin.properties");
        var properties = new Properties();
        properties.putAll(administrator());
        try (var out = Files.newOutputStream(file)) {
            properties.store(out, null);
        }
        var connection = Stream.of("--bootstrap-server", admin.bootstrap, "--command-config", file.toString());
        return Tool.ok("", tool, Stream.concat(connection, Stream.of(words.split(" "))).toArray(String[]::new));
    }

    private static Session alice(Session admin, String mechanism) {
        return as(admin, password(mechanism, "alice", "alice-password"));
    }

    private static Session as(Session admin, Map<String, String> settings) {
        return admin.closing(new Session(admin.bootstrap, "team.java", settings));
    }

    private static Map<String, String> password(String mechanism, String user, String password) {
        String module = MODULES + (mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule");
        return tls("SASL_SSL", "sasl.mechanism", mechanism,
                "sasl.jaas.config", "%s required username=\"%s\" password=\"%s\";".formatted(module, user, password));
    }

    private static Map<String, String> oauth(String client) {
        String url = System.getenv("CLIENTS_OIDC");
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
        return tls("SASL_SSL", "sasl.mechanism", "OAUTHBEARER",
                "sasl.jaas.config", MODULES + "oauthbearer.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class", MODULES + "oauthbearer.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url", url, "sasl.oauthbearer.scope", "daybook",
                "sasl.oauthbearer.client.credentials.client.id", client, "sasl.oauthbearer.client.credentials.client.secret", "secret");
    }

    private static Map<String, String> tls(String protocol, String... more) {
        var settings = Session.pairs(more);
        settings.putAll(Session.pairs("security.protocol", protocol, "ssl.truststore.type", "PEM", "ssl.truststore.location", CERTS + "/ca.pem"));
        return settings;
    }

    private SaslScenarios() {}
}
