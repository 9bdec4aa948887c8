<?xml version="1.0" encoding="UTF-8"?>
<!-- PostgreSQL's JDBC driver and a pool; ../run fetches them and starts Jdbc.java with them. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>daybook.clients</groupId>
  <artifactId>jdbc</artifactId>
  <version>1</version>

  <dependencies>
    <dependency>
      <groupId>org.postgresql</groupId>
      <artifactId>postgresql</artifactId>
      <version>42.7.8</version>
    </dependency>
    <dependency>
      <groupId>com.zaxxer</groupId>
      <artifactId>HikariCP</artifactId>
      <version>7.1.0</version>
    </dependency>
  </dependencies>

  <build>
    <directory>../../../target/clients/jdbc</directory>
  </build>
</project>
