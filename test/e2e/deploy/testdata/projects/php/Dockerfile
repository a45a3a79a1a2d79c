FROM php:8-fpm
RUN mkdir -p /var/www/html/uploads /var/www/html/logs && chown -R www-data:www-data /var/www/html
COPY pool.conf /usr/local/etc/php-fpm.d/zz-app.conf
COPY entrypoint.sh /entrypoint.sh
COPY src /var/www/html
ENTRYPOINT ["sh", "/entrypoint.sh"]
CMD ["php-fpm"]
