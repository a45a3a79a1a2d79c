## template: jinja
#cloud-config
# User data that installs Shoal and creates or joins a swarm. Fill in the three values below. The result works in any
# zone. See docs/guides/high-availability.md.

packages: [ca-certificates, nftables]

write_files:
  - path: /etc/shoal/boot
    permissions: "0600"
    content: |
      # URL of a tar archive of the files from `make host-programs install`.
      SOURCE=
      # Manager names or addresses.
      MANAGERS=
      # A token from `shoal swarm join-token --once`. Machines that share this file get the worker token, and never
      # the manager token. Without a token, a new swarm is created.
      TOKEN=
  - path: /etc/shoal/daemon.json
    content: |
      {"group": "shoal", "labels": ["zone={{ v1.availability_zone }}"]}
  # The cloud's metadata service shows this user data to whoever asks, so containers must not reach it. Some clouds
  # serve DNS at the same address.
  - path: /etc/block-metadata.nft
    content: |
      table inet block_metadata
      flush table inet block_metadata
      table inet block_metadata {
        chain forward {
          type filter hook forward priority 0
          ip daddr { 169.254.0.0/16, 168.63.129.16, 100.100.100.200 } tcp dport != 53 reject with tcp reset
          ip6 daddr { fd00:ec2::254, fd20:ce::254, fd00:c1::a9fe:a9fe, fd00:a9fe:a9fe::1, fd00:42::42 } \
            tcp dport != 53 reject with tcp reset
        }
      }
  - path: /etc/systemd/system/shoal.service.d/metadata.conf
    content: |
      [Unit]
      After=nftables.service
      [Service]
      ExecStartPre=/usr/sbin/nft -f /etc/block-metadata.nft

runcmd:
  - |
    set -e
    . /etc/shoal/boot
    # Amazon Linux has curl-minimal, which conflicts with the package curl.
    command -v curl || apt-get install -qy curl || dnf install -y curl
    curl -fsSL --retry 20 --retry-all-errors -o /var/lib/shoal.tar "$SOURCE"
    tar -xf /var/lib/shoal.tar -C / --no-overwrite-dir
    rm /var/lib/shoal.tar
    # An older version, or one made without `host-programs`, uses the host's programs.
    if ! command -v shoal-runc && ! command -v runc; then
      apt-get install -qy restic runc || dnf install -y runc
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
