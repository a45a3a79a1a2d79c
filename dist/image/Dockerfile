# A one-node swarm for trying Shoal. `make image` builds it; build.sh assembles the context.
FROM busybox
COPY root /
VOLUME /var/lib/shoal
EXPOSE 8080 9000
ENTRYPOINT ["shoal-init", "--", "shoal-try"]
