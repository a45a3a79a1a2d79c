FROM busybox AS plain
COPY serve probe /bin/
RUN echo 'app:x:1234:1234::/home/app:/bin/sh' >>/etc/passwd && echo 'app:x:1234:' >>/etc/group && \
    mkdir -p /var/lib/app && echo seed >/var/lib/app/seed && chown -R app:app /var/lib/app
ENV OF_IMAGE=yes
CMD ["serve"]

FROM plain AS store
USER app
VOLUME /var/lib/app
