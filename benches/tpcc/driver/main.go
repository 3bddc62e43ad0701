// Command tpcc runs TPC-C with one warehouse on quokka and in SQL. See ../README.md.
package main

import (
	"bufio"
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/go-sql-driver/mysql"
)

type benchmark struct {
	admin       *sql.DB
	database    string // the prefix of the two databases
	databasePID int
	cluster     *cluster
	sql         *relational
	quokka      *quokka
	ledgers     map[system]*ledger // only for a system that this process has loaded
	results     table
	isViolated  bool

	mix              [kinds]int
	duration, warmUp time.Duration
	pool             int
}

// cleanUp runs before the process exits.
var cleanUp = func() {}

// failing lets only the first of several concurrent failures be reported.
var failing sync.Mutex

func fail(format string, arguments ...any) {
	failing.Lock()
	fmt.Fprintf(os.Stderr, "tpcc: "+format+"\n", arguments...)
	cleanUp()
	os.Exit(2)
}

func check(err error) {
	if err != nil {
		fail("%v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	binary := flag.String("binary", "quokka", "the quokka binary")
	entities := flag.String("entities", "entities", "the directory of the entity types")
	log := flag.String("log", "quokka.log", "the log file of the nodes")
	if flag.Parse(); flag.NArg() < 2 {
		fail("usage: tpcc [flags] mysql://user:password@host:port/name STEP...")
	}
	b := connect(must(url.Parse(flag.Arg(0))))
	b.cluster.binary, b.cluster.entities, b.cluster.log = *binary, *entities, *log
	cleanUp = sync.OnceFunc(b.cluster.stop)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() { fail("%v", <-signals) }()

	for _, step := range flag.Args()[1:] {
		b.step(step)
	}
	if cleanUp(); b.isViolated {
		os.Exit(1)
	}
}

func connect(address *url.URL) *benchmark {
	b := &benchmark{
		database: strings.TrimPrefix(address.Path, "/"), ledgers: map[system]*ledger{},
		mix: [kinds]int{45, 43, 4, 4, 4}, duration: 10 * time.Second, warmUp: time.Second, pool: 32,
	}
	if b.database == "" {
		fail("the URL must end with a database name")
	}
	config := mysql.NewConfig()
	config.Net, config.Addr, config.User = "tcp", address.Host, address.User.Username()
	config.Passwd, _ = address.User.Password()
	b.admin = must(sql.Open("mysql", config.FormatDSN()))
	config.DBName = b.database + "_sql"
	b.sql = &relational{db: must(sql.Open("mysql", config.FormatDSN()))}
	b.sql.db.SetMaxIdleConns(0)
	address.Path += "_quokka"
	b.cluster = &cluster{storage: address.String()}
	b.quokka = &quokka{cluster: b.cluster}

	var version, pidFile string
	check(b.admin.QueryRow("SELECT VERSION(), @@pid_file").Scan(&version, &pidFile))
	pid := os.Getenv("DB_PID")
	if text, err := os.ReadFile(pidFile); pid == "" && err == nil {
		pid = strings.TrimSpace(string(text))
	}
	if b.databasePID, _ = strconv.Atoi(pid); b.databasePID == 0 {
		fmt.Println("The database's process is unknown, so its CPU time is missing. Set DB_PID.")
	}
	fmt.Println("database", version)
	return b
}

// step runs NAME, or NAME=VALUE.
func (b *benchmark) step(step string) {
	name, value, _ := strings.Cut(step, "=")
	number := func() int { return must(strconv.Atoi(value)) }
	switch name {
	case "-":
		words := bufio.NewScanner(os.Stdin)
		for words.Split(bufio.ScanWords); words.Scan(); {
			b.step(words.Text())
		}
	case "seconds":
		b.duration = time.Duration(number()) * time.Second
	case "pool":
		b.pool = number()
	case "mix":
		must(fmt.Sscanf(value, "%d,%d,%d,%d,%d", &b.mix[0], &b.mix[1], &b.mix[2], &b.mix[3], &b.mix[4]))
		fmt.Println(step)
	case "nodes":
		b.cluster.resize(number())
	case "load":
		b.load(value)
	case "check":
		b.check(value)
	case "crash":
		b.crash()
	case "medians":
		b.results.printMedians()
	default:
		b.measure(name, number())
	}
}

// system prepares "sql" or "quokka".
func (b *benchmark) system(name string) system {
	if name == "sql" {
		return b.sql
	}
	if name != "quokka" {
		fail("unknown step or system %q", name)
	}
	if len(b.cluster.nodes) == 0 {
		b.cluster.resize(1)
	}
	return b.quokka
}

func (b *benchmark) load(name string) {
	if name != "sql" && name != "quokka" {
		fail("load=%s: expected sql or quokka", name)
	}
	if name == "quokka" {
		b.cluster.stop()
	}
	database := b.database + "_" + name
	must(b.admin.Exec("DROP DATABASE IF EXISTS `" + database + "`"))
	must(b.admin.Exec("CREATE DATABASE `" + database + "` CHARACTER SET ascii COLLATE ascii_bin"))
	s, p := b.system(name), populate(time.Now().UnixMilli())
	before := b.observe()
	records := s.load(p)
	used := b.since(before)
	b.ledgers[s] = newLedger()
	fmt.Printf("load %s: %d records in %.1f s; CPU: database %.1f s, server %.1f s, handlers %.1f s; redo log %.0f MB\n",
		name, records, used["seconds"], used["database"], used["server"], used["handlers"], used["Innodb_os_log_written"]/1e6)
}

func (b *benchmark) measure(name string, clients int) {
	s, label := b.system(name), fmt.Sprintf("%s=%d", name, clients)
	if name == "sql" {
		b.sql.resize(min(clients, b.pool))
		defer b.sql.resize(0)
		label += fmt.Sprint(" pool=", min(clients, b.pool))
	} else if len(b.cluster.nodes) > 1 {
		label += fmt.Sprint(" nodes=", len(b.cluster.nodes))
	}
	b.drive(s, b.ledgers[s], min(clients, b.pool), b.warmUp)
	before := b.observe()
	latencies := b.drive(s, b.ledgers[s], clients, b.duration)
	b.results.add(label, figures(b.since(before), latencies))
}

// crash runs 64 clients, and kills one node after another during the run.
func (b *benchmark) crash() {
	s, done := b.system("quokka"), make(chan [kinds][]float64)
	retries, replays, kills := b.quokka.retries.Load(), b.quokka.replays.Load(), 0
	go func() { done <- b.drive(s, b.ledgers[s], 64, b.duration) }()
	for end := time.Now().Add(b.duration - 2*time.Second); time.Now().Before(end); kills++ {
		time.Sleep(time.Second + rand.N(time.Second))
		b.cluster.crash(kills % len(b.cluster.nodes))
	}
	latencies := <-done
	fmt.Printf("crash, nodes=%d: %d kills, %d transactions, %d retries, %d of them got a recorded response\n",
		len(b.cluster.nodes), kills, len(slices.Concat(latencies[:]...)), b.quokka.retries.Load()-retries, b.quokka.replays.Load()-replays)
}

func (b *benchmark) check(name string) {
	s := b.system(name)
	content, l := s.snapshot(), b.ledgers[s]
	if violations := content.violations(l); len(violations) > 0 {
		b.isViolated = true
		fmt.Printf("check %s: VIOLATED: %s\n", name, strings.Join(violations, ", "))
	} else if l == nil {
		fmt.Printf("check %s: CONSISTENT (%d orders, %d payments)\n", name, len(content.orders), len(content.history))
	} else {
		fmt.Printf("check %s: CONSISTENT, with exactly the %d orders, %d payments and %d delivered orders that were acknowledged\n",
			name, len(l.orders), l.payments, len(l.carriers))
	}
}
