waltz:
  # Products are spread over this many partitions, even if the log gets more.
  partitions: 4
  client:
    server: 127.0.0.1:7400
    log: shop

spring:
  datasource:
    url: jdbc:postgresql://localhost/shop?user=bank&password=bank
  jackson:
    deserialization:
      accept-float-as-int: false
  jpa:
    open-in-view: false
  mvc:
    problemdetails:
      enabled: true
