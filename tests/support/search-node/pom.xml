<!-- The jars of an OpenSearch server. tests/tools/opensearch downloads them. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>quokka</groupId>
  <artifactId>search-node</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.opensearch</groupId>
      <artifactId>opensearch</artifactId>
      <version>2.19.7</version>
    </dependency>
    <dependency>
      <groupId>org.opensearch.plugin</groupId>
      <artifactId>transport-netty4-client</artifactId>
      <version>2.19.7</version>
    </dependency>
    <!-- The server declares this as optional, but does not start without it. -->
    <dependency>
      <groupId>org.apache.logging.log4j</groupId>
      <artifactId>log4j-core</artifactId>
      <version>2.25.5</version>
    </dependency>
  </dependencies>
</project>
