# Its previews ask for production's network, and for every way out.
services:
  db:
    image: busybox
    command: sleep 9999
    networks: [front]
    volumes: ["data:/data"]
  web:
    image: busybox
    command: sleep 9999
    networks: [front]
    deploy:
      labels: {shoal.egress: any}

networks:
  front: {external: true}

volumes:
  data:
