-- Nothing here needs the lock of the binary log, which a commit holds while it waits for the standby.
SELECT
    (SELECT value FROM mysql.fleet WHERE name = 'timeline') AS timeline,
    (SELECT value FROM mysql.fleet WHERE name = 'marker') AS marker,
    @@rpl_semi_sync_master_enabled + 0 AS waits,
    CASE
        WHEN @@rpl_semi_sync_master_timeout < 315360000000 THEN 'rpl_semi_sync_master_timeout'
        WHEN NOT @@rpl_semi_sync_master_wait_no_slave THEN 'rpl_semi_sync_master_wait_no_slave'
        WHEN @@rpl_semi_sync_master_wait_point <> 'AFTER_SYNC' THEN 'rpl_semi_sync_master_wait_point'
        WHEN @@sync_binlog <> 1 THEN 'sync_binlog'
        WHEN @@innodb_flush_log_at_trx_commit NOT IN (1, 3) THEN 'innodb_flush_log_at_trx_commit'
        WHEN @@global.binlog_format <> 'ROW' THEN 'binlog_format'
        ELSE ''
    END AS unsafe_setting,
    EXISTS (
        SELECT 1 FROM information_schema.processlist WHERE state = 'Waiting for someone to free space'
    ) AS lacks_space,
    EXISTS (SELECT 1 FROM :clients) AS has_clients,
    NOT EXISTS (SELECT 1 FROM mysql.user WHERE :is_old)
        AND NOT EXISTS (SELECT 1 FROM information_schema.processlist WHERE :is_old)
        AND (:standby = '' OR EXISTS (
            SELECT 1 FROM mysql.user
            WHERE user = :standby AND authentication_string = password(:password) AND repl_slave_priv = 'Y'
        )) AS has_right_accounts,
    (SELECT max(command = 'Binlog Dump') FROM information_schema.processlist WHERE user = :standby) AS is_sending
//
SHOW GLOBAL STATUS WHERE variable_name LIKE 'rpl_semi_sync_master%' OR variable_name = 'binlog_snapshot_file'
//
SHOW SLAVE STATUS
