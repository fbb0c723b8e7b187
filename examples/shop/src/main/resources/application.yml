# The nodes are in waltz.client.server, which is 127.0.0.1:7400 by default.
waltz.client.log: shop
# Products are spread over this many partitions, even if the log gets more.
waltz.partitions: 4
# `apply` gets these events, and none of other services.
waltz.database.events: delivered, ordered, paid, confirmed, cancelled, expired, reported:ignored, waltz-erased
# Only `apply` may write these tables.
waltz.database.owned-tables: stock, movements
# The log can't rebuild the customers' keys, so they have a database of their own.
waltz.vault.url: jdbc:postgresql://localhost/shop_keys?user=bank&password=bank

shop:
  time-to-pay: 15m
  report-cron: "0 0 6 * * *"
  manager: manager@example.com
  mail-url: http://localhost:8025/mails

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
