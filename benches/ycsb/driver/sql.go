package main

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"

	_ "github.com/go-sql-driver/mysql"
)

// sqlSystem is a table with a JSON column, used through prepared autocommit statements.
type sqlSystem struct{ pool *sql.DB }

func openSQL(dsn string) (*sqlSystem, error) {
	pool, err := sql.Open("mysql", dsn)
	return &sqlSystem{pool}, err
}

func (s *sqlSystem) connect() (store, error) {
	connection, err := s.pool.Conn(context.Background())
	return &sqlStore{connection: connection, prepared: map[string]*sql.Stmt{}}, err
}

func (s *sqlSystem) recreate(name string) error {
	if _, err := s.pool.Exec("DROP DATABASE IF EXISTS `" + name + "`"); err != nil {
		return err
	}
	_, err := s.pool.Exec("CREATE DATABASE `" + name + "`")
	return err
}

func (s *sqlSystem) create() error {
	_, err := s.pool.Exec(`CREATE TABLE usertable (
		id VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin PRIMARY KEY, doc JSON NOT NULL)`)
	return err
}

func (s *sqlSystem) insertAll(records []record) error {
	var arguments []any
	for _, r := range records {
		arguments = append(arguments, r.key, string(appendJSON(nil, &r.values)))
	}
	_, err := s.pool.Exec("INSERT INTO usertable (id, doc) VALUES (?, ?)"+strings.Repeat(", (?, ?)", len(records)-1), arguments...)
	return err
}

func (s *sqlSystem) index() error {
	_, err := s.pool.Exec(`ALTER TABLE usertable ADD COLUMN field0 VARCHAR(255) CHARACTER SET utf8mb4
		COLLATE utf8mb4_bin AS (JSON_UNQUOTE(JSON_EXTRACT(doc, '$.field0'))) VIRTUAL`)
	if err == nil {
		_, err = s.pool.Exec("CREATE INDEX field0 ON usertable (field0)")
	}
	return err
}

func (s *sqlSystem) settle() error { return nil }

// counters are global, so they also serve for a quokka node on this server.
func (s *sqlSystem) counters() (map[string]float64, error) {
	names := map[string]string{
		"Com_select": "selects", "Com_insert": "writes", "Com_update": "writes", "Com_delete": "writes",
		"Com_insert_select": "writes", "Innodb_os_log_written": "log_bytes", "Bytes_received": "received_bytes",
	}
	rows, err := s.pool.Query("SHOW GLOBAL STATUS")
	if err != nil {
		return nil, err
	}
	counters := map[string]float64{}
	for rows.Next() {
		var name, value string
		if err := rows.Scan(&name, &value); err != nil {
			return nil, err
		}
		if number, _ := strconv.ParseFloat(value, 64); names[name] != "" {
			counters[names[name]] += number
		}
	}
	// This fails without a binary log, which is MariaDB's default.
	if rows, err = s.pool.Query("SHOW BINARY LOGS"); err == nil {
		columns, _ := rows.Columns()
		for rows.Next() {
			var ignored any
			var size float64
			if err := rows.Scan([]any{&ignored, &size, &ignored}[:len(columns)]...); err != nil {
				return nil, err
			}
			counters["binlog_bytes"] += size
		}
	}
	return counters, nil
}

type sqlStore struct {
	connection *sql.Conn
	prepared   map[string]*sql.Stmt
	text       []byte
	values     fields
}

func (s *sqlStore) prepare(text string) (statement *sql.Stmt, err error) {
	if statement = s.prepared[text]; statement == nil {
		statement, err = s.connection.PrepareContext(context.Background(), text)
		s.prepared[text] = statement
	}
	return
}

func (s *sqlStore) write(text string, arguments ...any) error {
	statement, err := s.prepare(text)
	if err != nil {
		return err
	}
	result, err := statement.Exec(arguments...)
	if err != nil {
		return err
	}
	if count, _ := result.RowsAffected(); count != 1 {
		return fmt.Errorf("%s changed %d rows", strings.Fields(text)[0], count)
	}
	return nil
}

func (s *sqlStore) query(each visitor, text string, arguments ...any) error {
	statement, err := s.prepare(text)
	if err != nil {
		return err
	}
	rows, err := statement.Query(arguments...)
	if err != nil {
		return err
	}
	defer rows.Close()
	var key string
	var document sql.RawBytes
	for rows.Next() {
		if err := rows.Scan(&key, &document); err != nil {
			return err
		}
		s.values.parse(document)
		if err := each(key, &s.values); err != nil {
			return err
		}
	}
	return rows.Err()
}

func (s *sqlStore) insert(key string, values *[fieldCount]string) error {
	s.text = appendJSON(s.text[:0], values)
	return s.write("INSERT INTO usertable (id, doc) VALUES (?, ?)", key, string(s.text))
}

func (s *sqlStore) update(key string, field int, value string) error {
	return s.write("UPDATE usertable SET doc = JSON_SET(doc, ?, ?) WHERE id = ?", "$."+fieldNames[field], value, key)
}

func (s *sqlStore) read(key string, each visitor) error {
	return s.query(each, "SELECT id, doc FROM usertable WHERE id = ?", key)
}

func (s *sqlStore) scan(start string, count int, each visitor) error {
	return s.query(each, "SELECT id, doc FROM usertable WHERE id >= ? ORDER BY id LIMIT ?", start, count)
}

func (s *sqlStore) top(bound string, each visitor) error {
	return s.query(each, "SELECT id, doc FROM usertable FORCE INDEX (field0) WHERE field0 < ? ORDER BY field0 DESC LIMIT ?", bound, topCount)
}
