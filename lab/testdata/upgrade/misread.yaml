# 0.2.0 took the hyphen for the start of a default, and gave the database "empty password".
services:
  db:
    image: hello:1
    stop_grace_period: 1s
    environment:
      PASSWORD: ${PASSWORD:?set a non-empty password}
