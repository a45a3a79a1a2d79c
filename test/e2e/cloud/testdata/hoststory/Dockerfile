# The tests put a static busybox for each architecture beside this file, so the build needs no registry.
FROM scratch
ARG TARGETARCH
COPY busybox-$TARGETARCH /bin/busybox
SHELL ["/bin/busybox", "sh", "-c"]
RUN /bin/busybox --install -s /bin && mkdir /www && echo "host: $(uname -m)" >/www/index.html
CMD ["httpd", "-f", "-h", "/www"]
