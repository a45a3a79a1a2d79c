services:
  web:
    image: busybox
    command: sleep 9999
    deploy: {mode: global}
