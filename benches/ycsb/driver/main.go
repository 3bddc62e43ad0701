// Runs one YCSB workload on one system, and prints the result as JSON. See ../README.md.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A visitor gets each record of a result.
type visitor func(key string, values *fields) error

// A store is the connection of one client.
type store interface {
	insert(key string, values *[fieldCount]string) error
	update(key string, field int, value string) error
	read(key string, each visitor) error
	scan(start string, count int, each visitor) error
	top(bound string, each visitor) error
}

type system interface {
	connect() (store, error)
	create() error
	insertAll(records []record) error
	index() error  // adds the index of workload G
	settle() error // waits for work that follows the responses
	counters() (map[string]float64, error)
}

var (
	systemName   = flag.String("system", "", "quokka, query (quokka with a query view), mongo or sql")
	address      = flag.String("url", "", "http://HOST:PORT/TYPE, a MongoDB URI, or a MySQL DSN")
	statusDSN    = flag.String("status", "", "the DSN of quokka's database, for its counters")
	workloadName = flag.String("workload", "", "load, a to g, u or t; or the step recreate, create, fill or index")
	database     = flag.String("database", "", "the SQL database to recreate")
	loaded       = flag.Int64("records", 100_000, "the number of records that load and fill insert together")
	existing     = flag.Int64("existing", 0, "the number of records so far, as the previous run has printed it")
	clientCount  = flag.Int("clients", 64, "the number of clients")
	duration     = flag.Duration("duration", 3*time.Second, "the length of the run")
	operations   = flag.Int64("operations", 0, "ends the run after this many operations instead")
	warmUp       = flag.Duration("warm-up", 500*time.Millisecond, "the length of an unmeasured run before it")
	serverPID    = flag.Int("server-pid", 0, "quokka's process, for its CPU time and that of its children")
	databasePID  = flag.Int("database-pid", 0, "the database's process, for its CPU time")
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func open() system {
	switch *systemName {
	case "quokka", "query":
		return must(openQuokka(*address, *systemName == "query"))
	case "mongo":
		return must(openMongo(*address))
	case "sql":
		return must(openSQL(*address))
	}
	log.Fatalf("unknown system %q", *systemName)
	return nil
}

func main() {
	flag.Parse()
	debug.SetGCPercent(-1) // collects rarely, to leave the cores to the servers
	debug.SetMemoryLimit(256 << 20)
	target, result := open(), map[string]float64{}
	switch *workloadName {
	case "create":
		check(target.create())
	case "fill":
		result["existing"] = float64(fill(target))
	case "index":
		check(target.index())
	case "recreate":
		check(target.(*sqlSystem).recreate(*database))
	default:
		m, ok := mixes[*workloadName]
		if !ok {
			log.Fatalf("unknown workload %q", *workloadName)
		}
		result = measure(target, m)
	}
	check(json.NewEncoder(os.Stdout).Encode(result))
}

// fill inserts the missing records in batches, which is faster than load, and returns their total.
func fill(target system) int64 {
	c, number := client{random: rand.New(rand.NewPCG(rand.Uint64(), 0))}, *existing
	for number < *loaded {
		var batch []record
		for ; number < *loaded && len(batch) < 2000; number++ {
			batch = append(batch, c.record(number))
		}
		check(target.insertAll(batch))
	}
	check(target.settle())
	return number
}

// measure starts and ends with a settled system, so that the costs include those of a query view.
func measure(target system, m mix) map[string]float64 {
	w, counted := newWorkload(m, *loaded, *existing), target
	if *statusDSN != "" {
		counted = must(openSQL(*statusDSN))
	}
	clients := make([]*client, *clientCount)
	for i := range clients {
		clients[i] = &client{w, must(target.connect()), rand.New(rand.NewPCG(rand.Uint64(), 0)), w.newest}
	}
	_, warmWrites := run(clients, *warmUp, 0)
	check(target.settle())

	countersBefore, cpuBefore, began := must(counted.counters()), cpuSeconds(), time.Now()
	reads, writes := run(clients, *duration, *operations)
	ran := time.Since(began)
	check(target.settle())
	settled, cpu, counters := time.Since(began), cpuSeconds(), must(counted.counters())

	count := float64(len(reads) + len(writes))
	result := map[string]float64{
		"operations": count, "per_second": count / ran.Seconds(), "lag_ms": (settled - ran).Seconds() * 1e3,
		"existing": float64(w.next.Load()), "all_writes": float64(len(writes) + len(warmWrites)),
	}
	for prefix, times := range map[string][]time.Duration{"": slices.Concat(reads, writes), "read_": reads, "write_": writes} {
		if slices.Sort(times); len(times) > 0 {
			result[prefix+"p50_ms"] = times[len(times)/2].Seconds() * 1e3
			result[prefix+"p99_ms"] = times[len(times)*99/100].Seconds() * 1e3
		}
	}
	for name, after := range cpu {
		result[name+"_us"] = (after - cpuBefore[name]) * 1e6 / count
	}
	for name, after := range counters {
		result[name] = (after - countersBefore[name]) / count
	}
	return result
}

// run returns the latencies of a run that is limited by `count`, or else by `length`.
func run(clients []*client, length time.Duration, count int64) (reads, writes []time.Duration) {
	var group sync.WaitGroup
	var mutex sync.Mutex
	var started atomic.Int64
	end := time.Now().Add(length)
	for _, c := range clients {
		group.Go(func() {
			times := map[bool][]time.Duration{}
			for began := time.Now(); count == 0 && began.Before(end) || started.Add(1) <= count; began = time.Now() {
				wrote := must(c.step())
				times[wrote] = append(times[wrote], time.Since(began))
			}
			mutex.Lock()
			defer mutex.Unlock()
			reads, writes = append(reads, times[false]...), append(writes, times[true]...)
		})
	}
	group.Wait()
	return
}

func cpuSeconds() map[string]float64 {
	seconds := map[string]float64{"client": cpuOf(os.Getpid()), "server": cpuOf(*serverPID), "database": cpuOf(*databasePID), "handlers": 0}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", *serverPID))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for _, child := range strings.Fields(string(children)) {
			seconds["handlers"] += cpuOf(must(strconv.Atoi(child)))
		}
	}
	return seconds
}

// cpuOf is the user and system time of a process and of its children that have ended.
func cpuOf(pid int) (seconds float64) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	for _, ticks := range strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))[11:15] {
		seconds += must(strconv.ParseFloat(ticks, 64)) / 100
	}
	return seconds
}
