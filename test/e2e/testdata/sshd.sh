# User data of a bare machine; see ssh_test.go. $SSHD has Debian's sshd and sudo unpacked, and $KEY serves as both the
# host's key, unless $HOST_KEY is set, and the users', unless $USER_KEYS has their public keys. The users are root,
# admin, whom sudo asks nothing, and asked, whose password is "se cret".
set -e

cp -R "$SSHD"/usr/* /usr/
cp -R "$SSHD"/etc/pam.d /etc/
chmod u+s /usr/bin/sudo
echo "127.0.1.1 $(hostname)" >>/etc/hosts

sed -i -E '/^(root|sshd|admin|asked):/d' /etc/passwd /etc/shadow
cat >>/etc/passwd <<EOF
root:*:0:0::/etc/ssh/home:/bin/sh
sshd:*:60000:65534::/run/sshd:/usr/sbin/nologin
admin:*:60001:65534::/etc/ssh/home:/bin/sh
asked:x:60002:65534::/etc/ssh/home:/bin/bash
EOF
printf '%s:*:1::::::\n' root admin asked >>/etc/shadow
echo 'asked:se cret' | chpasswd
printf '%s\n' 'admin ALL=(ALL) NOPASSWD:ALL' 'asked ALL=(ALL) ALL' >/etc/sudoers
sed -i 's/pam_unix.so/& nodelay/' /etc/pam.d/common-auth

mkdir -p /run/sshd /etc/ssh /etc/ssh/home/.ssh
echo "${USER_KEYS-$(cat "$KEY.pub")}" >/etc/ssh/home/.ssh/authorized_keys
chown -R admin /etc/ssh/home/.ssh
/usr/sbin/sshd -f /dev/null -E /var/log/sshd -h "${HOST_KEY:-$KEY}" -o StrictModes=no -o "Subsystem=sftp internal-sftp"
until [ -e /run/sshd.pid ]; do sleep 0.02; done
