FROM nginx:1
COPY site.conf /etc/nginx/conf.d/default.conf
COPY start.sh /start.sh
COPY public /usr/share/nginx/html
CMD ["sh", "/start.sh"]
