FROM busybox
COPY --chmod=555 page.sh /www/cgi-bin/index.cgi
CMD ["httpd", "-f", "-v", "-h", "/www"]
