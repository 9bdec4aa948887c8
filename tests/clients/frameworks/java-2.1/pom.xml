<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of Kafka's Java client 2.1, the oldest that Kafka 4 supports, for Copy.java. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>daybook.clients</groupId>
  <artifactId>java-2.1</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-clients</artifactId>
      <version>2.1.1</version>
    </dependency>
  </dependencies>
</project>
