#!/bin/sh
# The site's only page. busybox's web server runs this for each request.
cat <<PAGE
Content-Type: text/html; charset=utf-8
Cache-Control: no-store

<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="data:,">
<title>$GREETING</title>
<body style="font: 1.1rem/1.6 system-ui, sans-serif; max-width: 48rem; margin: 4rem auto; padding: 0 1rem">
<h1>$GREETING</h1>
<p>This page comes from the container <b>$(hostname)</b>. Reload it to reach another one.</p>
<p>To change it, edit the files in <code>examples/quickstart</code>, and run:</p>
<pre style="overflow: auto">sudo make shell
cd examples/quickstart
shoal deploy</pre>
PAGE
