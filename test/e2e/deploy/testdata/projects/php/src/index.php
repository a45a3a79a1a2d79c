<?php

require 'Symfony/Component/HttpFoundation/autoload.php';
require 'Twig/autoload.php';

use Symfony\Component\HttpFoundation\Request;
use Symfony\Component\HttpFoundation\Response;

$request = Request::createFromGlobals();
$twig = new Twig\Environment(new Twig\Loader\FilesystemLoader(__DIR__ . '/templates'));
$db = new PDO('mysql:host=db;dbname=notes', 'notes', getenv('DB_PASSWORD'));
$db->exec('CREATE TABLE IF NOT EXISTS notes (id SERIAL, file TEXT)');

switch (strtok($request->getRequestUri(), '?')) {
    case '/notes':
        $file = basename($request->query->get('name'));
        file_put_contents("uploads/$file", $request->getContent()) or throw new RuntimeException("cannot save $file");
        $db->prepare('INSERT INTO notes (file) VALUES (?)')->execute([$file]);
        $body = "saved\n";
        break;
    case '/export':
        $files = $db->query('SELECT file FROM notes')->fetchAll(PDO::FETCH_COLUMN);
        $body = implode("\n", array_map(fn ($file) => file_get_contents("uploads/$file"), $files));
        break;
    case '/report':
        sleep(3);
        $body = "done\n";
        break;
    default:
        $count = $db->query('SELECT COUNT(*) FROM notes')->fetchColumn();
        $body = $twig->render('index.html.twig', ['greeting' => getenv('GREETING'), 'count' => $count]);
}

(new Response($body))->send();
error_log(date('c') . " {$request->getMethod()} {$request->getRequestUri()}\n", 3, 'logs/app.log');
