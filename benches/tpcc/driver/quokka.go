package main

// TPC-C on quokka, over HTTP/1.1.

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

var httpClient = &http.Client{
	Timeout:   time.Minute,
	Transport: &http.Transport{MaxIdleConnsPerHost: 2000, DisableCompression: true},
}

type object = map[string]any

type quokka struct {
	cluster *cluster
	retries atomic.Int64
	replays atomic.Int64 // retries that got a recorded response
}

// send repeats a request, on one node after another, until the response is 200 or 422.
func (q *quokka) send(client int, path, key string, request, response any) (status int, err error) {
	method, body := "GET", []byte(nil)
	if request != nil {
		method, body = "POST", must(json.Marshal(request))
	}
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); client++ {
		r := must(http.NewRequest(method, q.cluster.url(client)+path, bytes.NewReader(body)))
		r.Header.Set("Content-Type", "application/json")
		if key != "" {
			r.Header.Set("Idempotency-Key", key)
			r.GetBody = nil // Otherwise net/http repeats such a request without telling.
		}
		var reply *http.Response
		var text []byte
		if reply, err = httpClient.Do(r); err == nil {
			text, err = io.ReadAll(reply.Body)
			reply.Body.Close()
		}
		if err == nil {
			if status = reply.StatusCode; status == 200 || status == 422 {
				if reply.Header.Get("Idempotency-Replayed") != "" {
					q.replays.Add(1)
				}
				return status, json.Unmarshal(text, response)
			}
			if err = fmt.Errorf("%s: %d %s", path, status, text); status != 503 && status != 504 {
				break
			}
		}
		q.retries.Add(1)
		time.Sleep(100 * time.Millisecond)
	}
	return status, err
}

type entity[T any] struct {
	ID    string `json:"entity_id"`
	State T
}

type page[T any] struct {
	Entities []entity[T]
	Next     any
}

func (q *quokka) run(client int, in *input) (out output, err error) {
	var reply struct {
		Response struct {
			Order  int
			Orders []int
		}
		Rejection struct{ Code string }
	}
	district := fmt.Sprintf("1-%d", in.district)
	path, request := "district/"+district+"/", object{}
	switch in.kind {
	case newOrder:
		path, request = path+"new_order", object{"customer": in.customer, "lines": in.lines}
	case payment:
		path, request = path+"payment", object{"customer": in.customer, "amount": in.amount}
		if in.last != "" {
			request = object{"last": in.last, "amount": in.amount}
		}
	case delivery:
		path, request = "warehouse/1/delivery", object{"carrier": in.carrier}
	case orderStatus:
		if path = fmt.Sprintf("customer/%s-%d/order_status", district, in.customer); in.last != "" {
			path = "last_name/" + district + "-" + in.last + "/order_status"
		}
		var found struct{ Response struct{ Order *order } }
		if _, err = q.send(client, "/v1/entities/"+path, "", request, &found); err == nil && found.Response.Order == nil {
			err = fmt.Errorf("%s: no order", path)
		}
		return out, err
	case stockLevel:
		path, request = path+"stock_level", object{"threshold": in.threshold}
	}
	status, err := q.send(client, "/v1/entities/"+path, in.key, request, &reply)
	if status == 422 && reply.Rejection.Code != "invalid_item" {
		err = fmt.Errorf("%s: rejected with %q", path, reply.Rejection.Code)
	}
	return output{status == 422, reply.Response.Order, reply.Response.Orders}, err
}

// load sends the population in bulk requests of 2,000 commands, four at a time.
func (q *quokka) load(p *population) int {
	var commands [][]byte
	add := func(entityType string, id, state any) {
		command := object{"entity_type": entityType, "entity_id": fmt.Sprint(id), "command": "load", "command_id": "load", "request": state}
		commands = append(commands, append(must(json.Marshal(command)), '\n'))
	}
	add("warehouse", 1, p.warehouse)
	for at := range p.items {
		add("item", at+1, p.items[at])
	}
	for d, state := range p.districts {
		id := fmt.Sprintf("1-%d", d+1)
		add("district", id, state)
		for last, numbers := range byLastName(p.customers[d]) {
			add("last_name", id+"-"+last, object{"district": id, "customers": numbers})
		}
		for at, o := range p.orders[d] {
			add("order", key{d + 1, at + 1}, o)
		}
		for at, c := range p.customers[d] {
			add("customer", key{d + 1, at + 1}, c)
		}
	}
	for at := range p.stocks {
		add("stock", fmt.Sprintf("1-%d", at+1), p.stocks[at])
	}
	var group sync.WaitGroup
	slots := make(chan bool, 4)
	for part := range slices.Chunk(commands, 2000) {
		slots <- true
		group.Go(func() {
			for !q.sendBulk(part) {
				q.retries.Add(1)
			}
			<-slots
		})
	}
	group.Wait()
	return len(commands)
}

// sendBulk returns whether all commands are recorded.
func (q *quokka) sendBulk(commands [][]byte) bool {
	reply := must(http.Post(q.cluster.url(0)+"/v1/commands", "application/x-ndjson", bytes.NewReader(slices.Concat(commands...))))
	defer reply.Body.Close()
	accepted := 0
	for lines := bufio.NewScanner(reply.Body); lines.Scan(); {
		switch text := lines.Text(); {
		case strings.HasPrefix(text, `{"status":200,`):
			accepted++
		case !strings.HasPrefix(text, `{"status":503,`) && !strings.HasPrefix(text, `{"status":504,`):
			fail("load: %s", text)
		}
	}
	return accepted == len(commands)
}

// list calls visit with the numbers in the id, and the state, of each entity of a type.
func list[T any](q *quokka, entityType string, visit func(key, T)) {
	for after := ""; ; {
		var found page[T]
		must(q.send(0, "/v1/entities/"+entityType+"?include=state&limit=1000"+after, "", nil, &found))
		for _, e := range found.Entities {
			visit(parseKey(e.ID), e.State)
		}
		if found.Next == nil {
			return
		}
		after = fmt.Sprint("&after=", found.Next)
	}
}

func parseKey(id string) (k key) {
	fmt.Sscanf(id, "1-%d-%d", &k.district, &k.number) // Shorter ids leave zeros.
	return k
}

func (q *quokka) snapshot() *snapshot {
	s := newSnapshot()
	list(q, "warehouse", func(_ key, w warehouse) { s.warehouseYTD = w.YTD })
	list(q, "district", func(k key, d district) {
		s.districts[k.district] = d
		for number := d.NextDelivery; number < d.NextOrder; number++ {
			s.newOrders[key{k.district, number}] = true
		}
	})
	list(q, "customer", func(k key, c customer) { s.customers[k] = c })
	list(q, "order", func(k key, o order) { s.orders[k] = o })
	list(q, "stock", func(k key, it stock) { s.stocks[k.district] = it })
	for since := ""; ; {
		var feed struct {
			Events []struct {
				ID      string `json:"entity_id"`
				Command string
				Request struct{ Amount, YTD int }
			}
			Next string `json:"next_batch"`
		}
		must(q.send(0, "/v1/feed?types=customer&limit=1000"+since, "", nil, &feed))
		if len(feed.Events) == 0 {
			return s
		}
		for _, e := range feed.Events {
			if e.Command == "pay" || e.Command == "load" {
				s.history = append(s.history, paid{parseKey(e.ID), e.Request.Amount + e.Request.YTD})
			}
		}
		since = "&since=" + feed.Next
	}
}
