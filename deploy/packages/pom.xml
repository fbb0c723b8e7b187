<?xml version="1.0" encoding="UTF-8"?>
<!-- Builds the client and the starter together, so that neither has to be installed in the local Maven repository. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>waltz</groupId>
  <artifactId>waltz-packages</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <modules>
    <module>../../bindings/java</module>
    <module>../../bindings/spring</module>
  </modules>
</project>
