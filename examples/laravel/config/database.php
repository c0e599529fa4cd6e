<?php

return [
    'default' => 'pgsql',
    'connections' => ['pgsql' => ['url' => env('DATABASE_URL'), 'schema' => 'public']],
    'migrations' => 'migrations',
    'redis' => ['client' => 'phpredis', 'default' => ['url' => env('CACHE_URL')]],
];
