waltz.client.partitions: none
spring.main.banner-mode: "off"
logging.level.root: warn
---
spring.config.activate.on-profile: template
spring.autoconfigure.exclude:
  - org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration
  - org.springframework.boot.data.jpa.autoconfigure.DataJpaRepositoriesAutoConfiguration
