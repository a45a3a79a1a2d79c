## template: jinja
#cloud-config
# User data that installs Shoal and creates or joins a swarm. Fill in the three values below, in one copy for
# managers and one for workers. Each copy works in any zone. See docs/guides/zones.md.

packages: [ca-certificates, curl]

write_files:
  - path: /etc/shoal/boot
    permissions: "0600"
    content: |
      # URL of a tar archive of the files from `make host-programs install`.
      SOURCE=
      # Manager names or addresses, and a manager or worker join token. Without a token, a new swarm is created.
      MANAGERS=
      TOKEN=
  - path: /etc/shoal/daemon.json
    content: |
      {"group": "shoal", "labels": ["zone={{ v1.availability_zone }}"]}

runcmd:
  - |
    set -e
    . /etc/shoal/boot
    curl -fsSL --retry 20 --retry-all-errors -o /var/lib/shoal.tar "$SOURCE"
    tar -xf /var/lib/shoal.tar -C / --no-overwrite-dir
    rm /var/lib/shoal.tar
    # An older version, or one made without `host-programs`, uses the host's programs.
    if ! command -v shoal-runc && ! { command -v runc && command -v nft; }; then
      apt-get install -qy nftables restic runc || dnf install -y nftables runc
    fi
    getent group shoal >/dev/null || groupadd --system shoal
    systemctl daemon-reload
    systemctl enable --now shoal
    until shoal version >/dev/null 2>&1; do sleep 0.5; done
    if [ -z "$TOKEN" ]; then
      shoal swarm init
      exit
    fi
    # Retry, because the managers may still be booting.
    while :; do
      for m in $MANAGERS; do
        if shoal swarm join --token "$TOKEN" "$m"; then
          rm /etc/shoal/boot
          exit
        fi
      done
      sleep 5
    done
