# A stack that moves from Docker to Shoal and back; see takeover_test.go. Its services use no virtual address, since the
# lab's kernel may lack IPVS.
version: "3.8"
services:
  db: # counts in its volume, and serves that
    image: busybox
    command:
      - sh
      - -c
      - |
        trap exit TERM
        cmp /run/secrets/key /note || exit
        httpd -h /data
        n=$$(tail -n1 /data/count)
        while :; do n=$$((n+1)); echo $$n >>/data/count; sleep 0.1; done
    ports: [{mode: host, published: 8080, target: 80}]
    volumes: [data:/data]
    secrets: [key]
    configs: [{source: note, target: /note}]
    deploy: {endpoint_mode: dnsrr, placement: {constraints: [node.labels.disk==big]}}
  web:
    image: hello:1
    deploy: {endpoint_mode: dnsrr, mode: global}
volumes: {data: {}}
configs: {note: {file: ./note}}
secrets: {key: {file: ./note}}
