<?php

// Loads Debian's libraries and the examples. A warning or a deprecation in the examples becomes an exception.

declare(strict_types=1);

set_error_handler(function (int $level, string $message, string $file, int $line): bool {
    if (str_contains($file, '/examples/php/') && (error_reporting() & $level) !== 0) {
        throw new ErrorException($message, 0, $level, $file, $line);
    }
    return true;
});
error_reporting(E_ALL);

require_once 'Predis/autoload.php';
require_once 'Symfony/Component/Lock/autoload.php';
foreach (['Cache', 'Config', 'Container', 'Redis'] as $component) {
    require_once "Illuminate/$component/autoload.php";
}
foreach (['Locks', 'SymfonyStore', 'LaravelStore'] as $example) {
    require_once __DIR__ . "/../../examples/php/$example.php";
}
