package main

// Runs a load, and reports its cost per transaction.

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

type system interface {
	load(*population) (records int)
	run(client int, in *input) (output, error)
	snapshot() *snapshot
}

type counters map[string]float64

// drive runs clients without think time. Each finishes its last transaction. It returns the
// latencies of each kind, in seconds.
func (b *benchmark) drive(s system, l *ledger, clients int, duration time.Duration) (latencies [kinds][]float64) {
	var group sync.WaitGroup
	var lock sync.Mutex
	end := time.Now().Add(duration)
	for client := range clients {
		group.Go(func() {
			for r := newRandom(rand.Uint64()); time.Now().Before(end); {
				in, began := r.input(b.mix), time.Now()
				out, err := s.run(client, in)
				if err != nil {
					fail("%s: %v", kindNames[in.kind], err)
				}
				if l != nil {
					l.note(in, out)
				}
				lock.Lock()
				latencies[in.kind] = append(latencies[in.kind], time.Since(began).Seconds())
				lock.Unlock()
			}
		})
	}
	group.Wait()
	return latencies
}

// observe reads the counters of the database, the nodes and this process.
func (b *benchmark) observe() counters {
	now := counters{"seconds": float64(time.Now().UnixNano()) / 1e9}
	var name, value string
	check(scan(must(b.admin.Query("SHOW GLOBAL STATUS")), of(&name, &value), func() { now[name], _ = strconv.ParseFloat(value, 64) }))
	now["database"], _ = cpuSeconds(b.databasePID)
	now["driver"], _ = cpuSeconds(os.Getpid())
	b.cluster.observe(now)
	now["retries"] = float64(b.sql.retries.Load() + b.quokka.retries.Load())
	return now
}

func (b *benchmark) since(before counters) counters {
	now := b.observe()
	for name := range now {
		now[name] -= before[name]
	}
	return now
}

var columns = []struct{ name, format string }{
	{"tx/s", "%.0f"}, {"p50 ms", "%.1f"}, {"p99 ms", "%.0f"},
	{"cpu ms", "%.2f"}, {"database", "%.2f"}, {"server", "%.2f"}, {"handlers", "%.2f"}, {"driver", "%.2f"},
	{"stmts", "%.2f"}, {"rows", "%.1f"}, {"redo KB", "%.1f"}, {"sent KB", "%.1f"},
	{"discarded", "%.2f"}, {"tx/commit", "%.1f"}, {"conflicts", "%.3f"}, {"retries", "%.3f"},
}

// figures returns the values of the columns.
func figures(used counters, latencies [kinds][]float64) []float64 {
	all := slices.Sorted(slices.Values(slices.Concat(latencies[:]...)))
	count := float64(len(all))
	per := func(names ...string) (total float64) {
		for _, name := range names {
			total += used[name]
		}
		return total / count
	}
	rows := per("Handler_write", "Handler_update", "Handler_delete")
	if _, isMySQL := used["Innodb_rows_inserted"]; isMySQL { // Its handler counters include temporary tables.
		rows = per("Innodb_rows_inserted", "Innodb_rows_updated", "Innodb_rows_deleted")
	}
	perCommit := 1.0
	if commits := used["quokka_commit_seconds_count"]; commits > 0 {
		perCommit = count / commits
	}
	return []float64{
		count / used["seconds"], all[len(all)/2] * 1e3, all[len(all)*99/100] * 1e3,
		per("database", "server", "handlers") * 1e3, per("database") * 1e3, per("server") * 1e3, per("handlers") * 1e3, per("driver") * 1e3,
		per("Com_select", "Com_insert", "Com_update", "Com_delete", "Com_delete_multi", "Com_commit", "Com_rollback"),
		rows, per("Innodb_os_log_written") / 1e3, per("Bytes_received") / 1e3,
		per("quokka_transaction_discarded_total"), perCommit, per("quokka_conflicts_total"), per("retries"),
	}
}

// table collects the results, by label.
type table struct {
	labels []string
	runs   map[string][][]float64
}

func printRow(label string, cell func(column int) string) {
	var text strings.Builder
	for at, column := range columns {
		fmt.Fprintf(&text, " %*s", max(len(column.name), 6), cell(at))
	}
	fmt.Printf("%-24s%s\n", label, text.String())
}

func printHeader(label string) { printRow(label, func(at int) string { return columns[at].name }) }

func (t *table) add(label string, values []float64) {
	if t.runs == nil {
		t.runs = map[string][][]float64{}
		printHeader("")
	}
	if t.runs[label] == nil {
		t.labels = append(t.labels, label)
	}
	t.runs[label] = append(t.runs[label], values)
	printRow(label, func(at int) string { return fmt.Sprintf(columns[at].format, values[at]) })
}

func (t *table) printMedians() {
	printHeader("medians")
	for _, label := range t.labels {
		runs := t.runs[label]
		printRow(fmt.Sprintf("%s (%d)", label, len(runs)), func(at int) string {
			var values []float64
			for _, run := range runs {
				values = append(values, run[at])
			}
			slices.Sort(values)
			return fmt.Sprintf(columns[at].format, (values[(len(values)-1)/2]+values[len(values)/2])/2)
		})
	}
	*t = table{}
}
