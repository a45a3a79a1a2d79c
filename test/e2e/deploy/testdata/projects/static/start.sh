sed -i "s/{{ greeting }}/$GREETING/" /usr/share/nginx/html/index.html
exec nginx -g 'daemon off;'
