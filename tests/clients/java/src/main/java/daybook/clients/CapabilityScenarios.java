package daybook.clients;

import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.SecurityDisabledException;
import org.apache.kafka.common.message.UpdateFeaturesRequestData;
import org.apache.kafka.common.message.UpdateFeaturesRequestData.FeatureUpdateKey;
import org.apache.kafka.common.message.UpdateFeaturesResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.storage.internals.log.LogConfig;

/** What a broker reports about its capabilities: topic configs, features and ACLs. */
final class CapabilityScenarios {
    static void add(Map<String, Main.Scenario> scenarios) {
        scenarios.put("every_topic_config", CapabilityScenarios::everyTopicConfig);
        scenarios.put("decompressed_limit", CapabilityScenarios::decompressedLimit);
        scenarios.put("features_refused", CapabilityScenarios::featuresRefused);
        scenarios.put("acls_disabled", CapabilityScenarios::aclsDisabled);
    }

    /** Compares names, types and defaults with the table from which Kafka's broker answers DescribeConfigs. */
    private static void everyTopicConfig(Session session) throws Exception {
        var missing = new TreeSet<String>();
        for (var key : LogConfig.configKeys().values()) {
            if (!key.internalConfig) {
                missing.add(key.name + " " + key.type + " " + ConfigDef.convertToString(key.defaultValue, key.type));
            }
        }
        var topic = new ConfigResource(ConfigResource.Type.TOPIC, session.topic(1));
        var extra = new TreeSet<String>();
        for (var entry : session.admin.describeConfigs(List.of(topic)).all().get().get(topic).entries()) {
            String described = entry.name() + " " + entry.type() + " " + entry.value();
            if (!entry.name().startsWith("daybook.") && !missing.remove(described)) {
                extra.add(described);
            }
        }
        Check.that(missing.isEmpty() && extra.isEmpty(), "missing: " + missing + "; unknown to Kafka: " + extra);
    }

    private static void decompressedLimit(Session session) throws Exception {
        // In addition to its value, such a record has 7 bytes.
        String topic = session.topic(1, "max.decompressed.message.bytes", "1007");
        var producer = session.producer("compression.type", "gzip");
        producer.send(new ProducerRecord<>(topic, new byte[1000])).get();
        Check.fails(InvalidRecordException.class, "one byte more", () -> producer.send(new ProducerRecord<>(topic, new byte[1001])).get());
        session.producer().send(new ProducerRecord<>(topic, new byte[2000])).get();
    }

    private static void featuresRefused(Session session) throws Exception {
        var request = new UpdateFeaturesRequestData().setTimeoutMs(30_000);
        for (String feature : List.of("group.version", "unknown.version")) {
            request.featureUpdates().add(new FeatureUpdateKey().setFeature(feature).setMaxVersionLevel((short) 1));
        }
        try (var wire = new Wire(session.bootstrap)) {
            for (short version = 0; version <= 2; version++) {
                var response = (UpdateFeaturesResponseData) wire.call(ApiKeys.UPDATE_FEATURES, version, request).data();
                Check.equal(Errors.INVALID_UPDATE_VERSION.code(), response.errorCode(), "the error in version " + version);
                Check.equal(0, response.results().size(), "results in version " + version);
            }
        }
    }

    private static void aclsDisabled(Session session) {
        var acl = new AclBinding(new ResourcePattern(ResourceType.TOPIC, "orders", PatternType.LITERAL),
                new AccessControlEntry("User:a", "*", AclOperation.READ, AclPermissionType.ALLOW));
        Check.fails(SecurityDisabledException.class, "create", () -> session.admin.createAcls(List.of(acl)).all().get());
        Check.fails(SecurityDisabledException.class, "describe", () -> session.admin.describeAcls(acl.toFilter()).values().get());
        Check.fails(SecurityDisabledException.class, "delete", () -> session.admin.deleteAcls(List.of(acl.toFilter())).all().get());
    }

    private CapabilityScenarios() {}
}
