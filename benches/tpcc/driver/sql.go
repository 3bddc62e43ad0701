package main

// TPC-C in SQL: prepared statements, one statement per table and step, and a connection pool.
// It runs at READ COMMITTED with row locks, which are taken in one order and the hottest last.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"
)

//go:embed schema.sql
var schema string

var background = context.Background()

type relational struct {
	db      *sql.DB
	pool    chan *session
	retries atomic.Int64
}

// A session is a connection with its prepared statements. After an error, its methods do nothing.
type session struct {
	conn     *sql.Conn
	prepared map[string]*sql.Stmt
	err      error
}

// resize replaces the pool.
func (r *relational) resize(connections int) {
	for range cap(r.pool) {
		s := <-r.pool
		for _, statement := range s.prepared {
			statement.Close()
		}
		s.conn.Close()
	}
	r.pool = make(chan *session, connections)
	for range connections {
		s := &session{conn: must(r.db.Conn(background)), prepared: map[string]*sql.Stmt{}}
		must(s.conn.ExecContext(background, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"))
		must(s.conn.ExecContext(background, "SET autocommit = 0")) // This saves each BEGIN.
		r.pool <- s
	}
}

func (s *session) prepare(text string) *sql.Stmt {
	if s.prepared[text] == nil {
		s.prepared[text] = must(s.conn.PrepareContext(background, text))
	}
	return s.prepared[text]
}

func (s *session) exec(text string, arguments ...any) (result sql.Result) {
	if s.err == nil {
		result, s.err = s.prepare(text).Exec(arguments...)
	}
	return result
}

// query scans each row into the variables of into, and then calls visit, if it is not nil.
func (s *session) query(text string, arguments, into []any, visit func()) {
	if s.err != nil {
		return
	}
	var rows *sql.Rows
	if rows, s.err = s.prepare(text).Query(arguments...); s.err == nil {
		s.err = scan(rows, into, visit)
	}
}

func scan(rows *sql.Rows, into []any, visit func()) error {
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(into...); err != nil {
			return err
		}
		if visit != nil {
			visit()
		}
	}
	return rows.Err()
}

func of(values ...any) []any { return values }

func repeat(text string, count int, separator string) string {
	return strings.Repeat(text+separator, count-1) + text
}

// eachDistrict joins ten copies of a text, with the district's number in place of #.
func eachDistrict(text, separator string) string {
	parts := make([]string, districtCount)
	for d := range parts {
		parts[d] = strings.ReplaceAll(text, "#", fmt.Sprint(d+1))
	}
	return strings.Join(parts, separator)
}

func (r *relational) run(_ int, in *input) (out output, err error) {
	s := <-r.pool
	defer func() { r.pool <- s }()
	transactions := [kinds]func(*input) output{s.newOrder, s.payment, s.orderStatus, s.delivery, s.stockLevel}
	for {
		s.err = nil
		out = transactions[in.kind](in)
		end := "COMMIT"
		if s.err != nil || out.rolledBack {
			end = "ROLLBACK"
		}
		if _, err = s.conn.ExecContext(background, end); err != nil {
			return out, err
		}
		var failure *mysql.MySQLError
		if !errors.As(s.err, &failure) || (failure.Number != 1213 && failure.Number != 1205) {
			return out, s.err
		}
		r.retries.Add(1) // a deadlock or a lock timeout
	}
}

func (s *session) newOrder(in *input) (out output) {
	var warehouseTax, districtTax int
	var buyer customer
	s.query(`SELECT w_tax, d_tax, c_discount, c_last, c_credit FROM warehouse, district, customer
		WHERE w_id = 1 AND d_w_id = 1 AND d_id = ? AND c_w_id = 1 AND c_d_id = d_id AND c_id = ?`,
		of(in.district, in.customer), of(&warehouseTax, &districtTax, &buyer.Discount, &buyer.Last, &buyer.Credit), nil)

	var ids []any
	for _, l := range in.lines {
		ids = append(ids, l.Item)
	}
	marks := repeat("?", len(ids), ",")
	var id int
	var it item
	items := map[int]item{}
	s.query("SELECT i_id, i_price, i_name, i_data FROM item WHERE i_id IN ("+marks+")",
		ids, of(&id, &it.Price, &it.Name, &it.Data), func() { items[id] = it })

	type change struct {
		quantity, ytd, orders int
		info, data            string
	}
	var row change
	stocks := map[int]change{}
	s.query("SELECT s_i_id, s_quantity, s_ytd, s_order_cnt, SUBSTRING(s_dist, ?, 24), s_data FROM stock WHERE s_w_id = 1 AND s_i_id IN ("+marks+") FOR UPDATE",
		append(of(in.district*24-23), ids...), of(&id, &row.quantity, &row.ytd, &row.orders, &row.info, &row.data), func() { stocks[id] = row })

	// An order with an invalid item does the work for its other items too (clause 2.4.2.3).
	var valid []lineInput
	for _, l := range in.lines {
		c, exists := stocks[l.Item]
		if !exists {
			out.rolledBack = true
			continue
		}
		if c.quantity -= l.Quantity; c.quantity < 10 {
			c.quantity += 91
		}
		c.ytd, c.orders = c.ytd+l.Quantity, c.orders+1
		stocks[l.Item], valid = c, append(valid, l)
	}
	if s.err != nil {
		return out
	}
	var values []any
	for id, c := range stocks {
		values = append(values, id, c.quantity, c.ytd, c.orders)
	}
	s.exec("INSERT INTO stock (s_w_id, s_i_id, s_quantity, s_ytd, s_order_cnt) VALUES "+repeat("(1,?,?,?,?)", len(stocks), ",")+
		" ON DUPLICATE KEY UPDATE s_quantity = VALUES(s_quantity), s_ytd = VALUES(s_ytd), s_order_cnt = VALUES(s_order_cnt)", values...)

	result := s.exec("UPDATE district SET d_next_o_id = LAST_INSERT_ID(d_next_o_id) + 1 WHERE d_w_id = 1 AND d_id = ?", in.district)
	if s.err != nil {
		return out
	}
	out.order = int(must(result.LastInsertId()))
	s.exec("INSERT INTO orders VALUES (1,?,?,?,?,NULL,?,1)", in.district, out.order, in.customer, time.Now().UnixMilli(), len(in.lines))
	s.exec("INSERT INTO new_order VALUES (1,?,?)", in.district, out.order)
	values = nil
	for at, l := range valid {
		values = append(values, in.district, out.order, at+1, l.Item, l.Quantity, l.Quantity*items[l.Item].Price, stocks[l.Item].info)
	}
	s.exec("INSERT INTO order_line VALUES "+repeat("(1,?,?,?,?,1,NULL,?,?,?)", len(valid), ","), values...)
	return out
}

func (s *session) customerNumber(in *input) (number int) {
	if in.last == "" {
		return in.customer
	}
	var numbers []int
	s.query("SELECT c_id FROM customer WHERE c_w_id = 1 AND c_d_id = ? AND c_last = ? ORDER BY c_first",
		of(in.district, in.last), of(&number), func() { numbers = append(numbers, number) })
	if s.err != nil {
		return 0
	}
	return numbers[(len(numbers)-1)/2]
}

func (s *session) payment(in *input) (out output) {
	number := s.customerNumber(in)
	s.exec(`UPDATE customer SET c_balance = c_balance - ?, c_ytd_payment = c_ytd_payment + ?, c_payment_cnt = c_payment_cnt + 1,
		c_data = IF(c_credit = 'BC', LEFT(CONCAT(?, c_data), 500), c_data) WHERE c_w_id = 1 AND c_d_id = ? AND c_id = ?`,
		in.amount, in.amount, fmt.Sprintf("%v 1-%d %d ", key{in.district, number}, in.district, in.amount), in.district, number)
	var w, d warehouse
	var c customer
	s.query(`SELECT w_name, w_address, d_name, d_address, c_first, c_middle, c_last, c_address, c_phone, c_since, c_credit,
		c_credit_lim, c_discount, c_balance, IF(c_credit = 'BC', LEFT(c_data, 200), '') FROM warehouse, district, customer
		WHERE w_id = 1 AND d_w_id = 1 AND d_id = ? AND c_w_id = 1 AND c_d_id = d_id AND c_id = ?`, of(in.district, number),
		of(&w.Name, &w.Address, &d.Name, &d.Address, &c.First, &c.Middle, &c.Last, &c.Address, &c.Phone, &c.Since, &c.Credit,
			&c.Limit, &c.Discount, &c.Balance, &c.Data), nil)
	s.exec("INSERT INTO history VALUES (NULL,1,?,?,1,?,?,?,?)", in.district, number, in.district, time.Now().UnixMilli(), in.amount, w.Name+"    "+d.Name)
	s.exec("UPDATE district SET d_ytd = d_ytd + ? WHERE d_w_id = 1 AND d_id = ?", in.amount, in.district)
	s.exec("UPDATE warehouse SET w_ytd = w_ytd + ? WHERE w_id = 1", in.amount)
	return out
}

// orderStatus reads the customer and the order in one statement, which sees one snapshot.
func (s *session) orderStatus(in *input) (out output) {
	number, lines := s.customerNumber(in), 0
	var c customer
	var o order
	var l line
	s.query(`SELECT c_first, c_middle, c_last, c_balance, o_id, o_entry_d, o_carrier_id, ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d
		FROM customer, (SELECT o_id, o_entry_d, o_carrier_id FROM orders FORCE INDEX (by_customer)
			WHERE o_w_id = 1 AND o_d_id = ? AND o_c_id = ? ORDER BY o_id DESC LIMIT 1) AS latest
		STRAIGHT_JOIN order_line ON ol_w_id = 1 AND ol_d_id = ? AND ol_o_id = o_id WHERE c_w_id = 1 AND c_d_id = ? AND c_id = ?`,
		of(in.district, number, in.district, in.district, number),
		of(&c.First, &c.Middle, &c.Last, &c.Balance, &c.LastOrder, &o.Entered, &o.Carrier, &l.Item, &l.Supplier, &l.Quantity, &l.Amount, &o.Delivered),
		func() { lines++ })
	if s.err == nil && lines == 0 {
		s.err = errors.New("order-status: no order")
	}
	return out
}

var (
	oldestOrders   = eachDistrict("(SELECT no_d_id, no_o_id FROM new_order WHERE no_w_id = 1 AND no_d_id = # ORDER BY no_o_id LIMIT 1 FOR UPDATE)", " UNION ALL ")
	deleteOldest   = "DELETE FROM new_order WHERE " + eachDistrict("(no_w_id = 1 AND no_d_id = # AND no_o_id = ?)", " OR ")
	theseOrders    = eachDistrict("(o_w_id = 1 AND o_d_id = # AND o_id = ?)", " OR ")
	theseLines     = eachDistrict("(ol_w_id = 1 AND ol_d_id = # AND ol_o_id = ?)", " OR ")
	theseCustomers = eachDistrict("(c_w_id = 1 AND c_d_id = # AND c_id = ?)", " OR ")
)

func (s *session) delivery(in *input) (out output) {
	out.delivered = make([]int, districtCount)
	zeros := func() []any { return of(0, 0, 0, 0, 0, 0, 0, 0, 0, 0) }
	orders, customers, amounts := zeros(), zeros(), zeros()
	var d, number, amount int
	s.query(oldestOrders, nil, of(&d, &number), func() { out.delivered[d-1], orders[d-1] = number, number })
	s.exec(deleteOldest, orders...)
	s.exec("UPDATE orders SET o_carrier_id = ? WHERE "+theseOrders, append(of(in.carrier), orders...)...)
	s.exec("UPDATE order_line SET ol_delivery_d = ? WHERE "+theseLines, append(of(time.Now().UnixMilli()), orders...)...)
	s.query(`SELECT o_d_id, o_c_id, (SELECT SUM(ol_amount) FROM order_line WHERE ol_w_id = 1 AND ol_d_id = o_d_id AND ol_o_id = o_id)
		FROM orders FORCE INDEX (PRIMARY) WHERE `+theseOrders, orders, of(&d, &number, &amount), func() { customers[d-1], amounts[d-1] = number, amount })
	s.exec("UPDATE customer SET c_delivery_cnt = c_delivery_cnt + 1, c_balance = c_balance + CASE c_d_id "+
		eachDistrict("WHEN # THEN ?", " ")+" END WHERE "+theseCustomers, append(amounts, customers...)...)
	return out
}

func (s *session) stockLevel(in *input) (out output) {
	var next, low int
	s.query("SELECT d_next_o_id FROM district WHERE d_w_id = 1 AND d_id = ?", of(in.district), of(&next), nil)
	s.query(`SELECT COUNT(DISTINCT s_i_id) FROM order_line STRAIGHT_JOIN stock ON s_w_id = 1 AND s_i_id = ol_i_id
		WHERE ol_w_id = 1 AND ol_d_id = ? AND ol_o_id BETWEEN ? AND ? AND s_quantity < ?`,
		of(in.district, next-20, next-1, in.threshold), of(&low), nil)
	return out
}

// load creates the tables, and fills them with 500 rows per statement on one connection.
func (r *relational) load(p *population) (records int) {
	for _, statement := range strings.Split(schema, ";") {
		must(r.db.Exec(statement))
	}
	rows := map[string][][]any{}
	add := func(table string, row ...any) { rows[table], records = append(rows[table], row), records+1 }
	add("warehouse", 1, p.warehouse.Name, p.warehouse.Address, p.warehouse.Tax, p.warehouse.YTD)
	for at, it := range p.items {
		s := p.stocks[at]
		add("item", at+1, it.Image, it.Name, it.Price, it.Data)
		add("stock", 1, at+1, s.Quantity, 0, 0, 0, strings.Join(s.Info[:], ""), s.Data)
	}
	for _, d := range p.districts {
		add("district", 1, d.Number, d.Name, d.Address, d.Tax, d.YTD, d.NextOrder)
		for at, c := range p.customers[d.Number-1] {
			add("customer", 1, d.Number, at+1, c.First, c.Middle, c.Last, c.Address, c.Phone, c.Since, c.Credit, c.Limit,
				c.Discount, c.Balance, c.YTD, c.Payments, c.Deliveries, c.Data)
			add("history", nil, 1, d.Number, at+1, 1, d.Number, c.Since, c.YTD, "initial payment")
		}
		for at, o := range p.orders[d.Number-1] {
			add("orders", 1, d.Number, at+1, o.Customer, o.Entered, o.Carrier, o.LineCount, 1)
			if o.Carrier == nil {
				add("new_order", 1, d.Number, at+1)
			}
			for number, l := range o.Lines {
				add("order_line", 1, d.Number, at+1, number+1, l.Item, 1, o.Delivered, l.Quantity, l.Amount, l.Info)
			}
		}
	}
	for table, all := range rows {
		for part := range slices.Chunk(all, 500) {
			must(r.db.Exec("INSERT INTO "+table+" VALUES "+repeat("("+repeat("?", len(part[0]), ",")+")", len(part), ","), slices.Concat(part...)...))
		}
		must(r.db.Exec("ANALYZE TABLE " + table))
	}
	return records
}

func (r *relational) snapshot() *snapshot {
	s := newSnapshot()
	each := func(text string, into []any, visit func()) { check(scan(must(r.db.Query(text)), into, visit)) }
	var (
		k  key
		d  district
		c  customer
		o  order
		l  line
		it stock
	)
	each("SELECT w_ytd FROM warehouse", of(&s.warehouseYTD), nil)
	each("SELECT d_id, d_ytd, d_next_o_id FROM district", of(&d.Number, &d.YTD, &d.NextOrder), func() { s.districts[d.Number] = d })
	each("SELECT no_d_id, no_o_id FROM new_order", of(&k.district, &k.number), func() { s.newOrders[k] = true })
	each(`SELECT c_d_id, c_id, c_balance, c_ytd_payment, c_payment_cnt, c_delivery_cnt,
		(SELECT MAX(o_id) FROM orders FORCE INDEX (by_customer) WHERE o_w_id = 1 AND o_d_id = c_d_id AND o_c_id = c_id) FROM customer`,
		of(&k.district, &k.number, &c.Balance, &c.YTD, &c.Payments, &c.Deliveries, &c.LastOrder), func() { s.customers[k] = c })
	each("SELECT o_d_id, o_id, o_c_id, o_carrier_id, o_ol_cnt FROM orders",
		of(&k.district, &k.number, &o.Customer, &o.Carrier, &o.LineCount), func() { s.orders[k] = o })
	var delivered *int64
	each("SELECT ol_d_id, ol_o_id, ol_i_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line",
		of(&k.district, &k.number, &l.Item, &l.Quantity, &l.Amount, &delivered), func() {
			o := s.orders[k]
			o.Lines, o.Delivered = append(o.Lines, l), delivered
			s.orders[k] = o
		})
	each("SELECT s_i_id, s_quantity, s_ytd, s_order_cnt FROM stock", of(&k.number, &it.Quantity, &it.YTD, &it.Orders), func() { s.stocks[k.number] = it })
	each("SELECT h_c_d_id, h_c_id, h_amount FROM history", of(&k.district, &k.number, &l.Amount), func() { s.history = append(s.history, paid{k, l.Amount}) })
	return s
}
