# The stack of takeover.sh. A request passes the routing mesh to web on node1, and a virtual address to db on node2.
version: "3.8"
services:
  web: # says which service it is, and what db answers
    image: busybox
    command: [sh, -c, "trap exit TERM; httpd -h /www; sleep 9999 & wait"]
    environment: {SERVICE: "{{.Service.ID}}"}
    configs: [{source: ask, target: /www/cgi-bin/note, mode: 0755}]
    ports: ["8080:80"]
    deploy: {mode: global, placement: {constraints: [node.hostname==node1]}}
  db: # adds the query to its notes, and answers with its secret and all of them
    image: busybox
    command: [sh, -c, "trap exit TERM; httpd -h /www; sleep 9999 & wait"]
    configs: [{source: note, target: /www/cgi-bin/note, mode: 0755}]
    secrets: [key]
    volumes: [data:/data]
    ports: ["8081:80"]
    deploy: {placement: {constraints: [node.hostname==node2]}}
volumes: {data: {}}
configs: {ask: {external: true}, note: {external: true}}
secrets: {key: {external: true}}
