set -e
chown www-data:www-data uploads logs
exec "$@"
