# Two sites for the tests of maintenance and the sign-in. nginx responds with what it has learned of its visitor.
x-placement: &placement
  constraints: [node.role == worker]

services:
  web:
    image: nginx:1
    environment: {RELEASE: "${RELEASE:-1}"}
    configs:
      - {source: nginx, target: /etc/nginx/nginx.conf}
    deploy:
      placement: *placement
      update_config: {monitor: 100ms}
      labels:
        shoal.http: shop.example.test, admin.example.test
        shoal.http.sign-in: "${SIGN_IN:-false}"
        shoal.http.sign-in.open: /hooks
  events:
    image: hello:1
    deploy:
      placement: *placement
      labels:
        shoal.http: shop.example.test/events
        shoal.http.sign-in: "${SIGN_IN:-false}"

configs:
  nginx:
    content: |
      events {}
      http {
        access_log off;
        server {
          default_type text/html;
          return 200 "nginx at $$host$$request_uri user=[$$http_x_forwarded_user] cookie=[$$http_cookie] auth=[$$http_authorization]";
        }
      }
