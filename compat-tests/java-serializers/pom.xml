<?xml version="1.0" encoding="UTF-8"?>
<!-- Apicurio's serializers, because Maven Central does not serve Confluent's. ConfluentApi.java replaces their HTTP client. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ottla</groupId>
  <artifactId>java-serializers</artifactId>
  <version>0</version>
  <properties>
    <apicurio.version>3.1.7</apicurio.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>io.apicurio</groupId>
      <artifactId>apicurio-registry-serde-common-avro</artifactId>
      <version>${apicurio.version}</version>
      <exclusions>
        <exclusion><groupId>io.apicurio</groupId><artifactId>apicurio-registry-java-sdk</artifactId></exclusion>
        <exclusion><groupId>io.apicurio</groupId><artifactId>apicurio-registry-v2-java-sdk</artifactId></exclusion>
      </exclusions>
    </dependency>
    <dependency>
      <groupId>io.apicurio</groupId>
      <artifactId>apicurio-registry-serde-common-protobuf</artifactId>
      <version>${apicurio.version}</version>
      <exclusions>
        <exclusion><groupId>io.apicurio</groupId><artifactId>apicurio-registry-java-sdk</artifactId></exclusion>
        <exclusion><groupId>io.apicurio</groupId><artifactId>apicurio-registry-v2-java-sdk</artifactId></exclusion>
      </exclusions>
    </dependency>
  </dependencies>
</project>
