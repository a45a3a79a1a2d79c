name: shop
services:
  db:
    image: specimen-volume:1
    environment:
      GREETING: ${GREETING}
    volumes: ["/bin/busybox:/bin/busybox:ro", "data:/data", "uploads:/uploads"]
    secrets: [secret, {source: password, target: "env:PASSWORD"}]
    configs: [config]
volumes:
  data:
  uploads: {external: true, name: shop_uploads}
secrets:
  password: {file: password.txt}
  secret: {file: secret.txt}
configs:
  config: {file: config.txt}
