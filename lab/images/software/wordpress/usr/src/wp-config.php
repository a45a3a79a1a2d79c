<?php
// Reads the settings from the environment, at each request. NAME_FILE names a file with the value of NAME.
function setting($name, $fallback) {
	$file = getenv($name . '_FILE');
	return $file ? rtrim(file_get_contents($file), "\r\n") : (getenv($name) ?: $fallback);
}

define('DB_HOST', setting('WORDPRESS_DB_HOST', 'mysql'));
define('DB_NAME', setting('WORDPRESS_DB_NAME', 'wordpress'));
define('DB_USER', setting('WORDPRESS_DB_USER', ''));
define('DB_PASSWORD', setting('WORDPRESS_DB_PASSWORD', ''));
$table_prefix = 'wp_';

if (($_SERVER['HTTP_X_FORWARDED_PROTO'] ?? '') === 'https') {
	$_SERVER['HTTPS'] = 'on';
}

// The lab has no way out, so WordPress must not look for updates.
define('WP_HTTP_BLOCK_EXTERNAL', true);
define('DISABLE_WP_CRON', true);

require_once ABSPATH . 'wp-settings.php';
