# The lists name the lab's client.
services:
  public:
    image: busybox
    command: sleep 9999
    networks: [front]
    ports: ["8002:7777", "8002:7777/udp"]
    deploy:
      mode: global
      labels:
        shoal.egress: public
        shoal.publish.from.8002: 198.18.0.250, 2001:2::250, cloudflare
  none:
    image: busybox
    command: sleep 9999
    networks: [front]
    ports:
      - {target: 7777, published: 8003, mode: host}
      - {target: 7777, published: 8003, mode: host, protocol: udp}
    deploy:
      mode: global
      labels:
        shoal.egress: none
        shoal.publish.from: 198.18.0.250

networks:
  front: {external: true}
