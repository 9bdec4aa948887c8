<?xml version="1.0" encoding="UTF-8"?>
<!-- Flyway with its module for PostgreSQL; ../run fetches it, and Migrate.java calls it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>daybook.clients</groupId>
  <artifactId>flyway</artifactId>
  <version>1</version>

  <dependencies>
    <dependency>
      <groupId>org.flywaydb</groupId>
      <artifactId>flyway-database-postgresql</artifactId>
      <version>13.15.0</version>
    </dependency>
    <dependency>
      <groupId>org.postgresql</groupId>
      <artifactId>postgresql</artifactId>
      <version>42.7.8</version>
    </dependency>
  </dependencies>

  <build>
    <directory>../../../target/clients/flyway</directory>
  </build>
</project>
