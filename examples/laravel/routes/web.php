<?php

use Illuminate\Http\Request;
use Illuminate\Support\Facades\DB;
use Illuminate\Support\Facades\Redis;
use Illuminate\Support\Facades\Route;

Route::get('/', fn () => env('GREETING')." from laravel\n");
Route::get('/up', fn () => "ok\n");

Route::get('/notes', function () {
    $lines = DB::table('notes')->orderBy('id')->pluck('text')->map(fn ($text) => "$text\n");

    return response($lines->implode(''))->header('Content-Type', 'text/plain');
});
Route::post('/notes', function (Request $request) {
    DB::table('notes')->insert(['text' => $request->getContent()]);

    return response('', 201);
});

Route::get('/visits', fn () => (string) (int) Redis::get('visits'));
Route::post('/visits', fn () => (string) Redis::incr('visits'));
