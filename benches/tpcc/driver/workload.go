package main

// The inputs of the five transactions, and the initial population, for one warehouse.

import (
	"fmt"
	"math/rand/v2"
	"sort"
)

const (
	itemCount      = 100_000
	districtCount  = 10
	customerCount  = 3000 // per district, each with one initial order
	firstNewOrder  = 2101
	initialPayment = 1000 // cents
)

type kind int

const (
	newOrder kind = iota
	payment
	orderStatus
	delivery
	stockLevel
	kinds
)

var kindNames = [kinds]string{"new-order", "payment", "order-status", "delivery", "stock-level"}

type lineInput struct {
	Item     int `json:"item"`
	Quantity int `json:"quantity"`
}

type input struct {
	kind      kind
	key       string // the idempotency key
	district  int
	customer  int // 0 if the customer is selected by last name
	last      string
	lines     []lineInput
	amount    int
	carrier   int
	threshold int
}

type output struct {
	rolledBack bool
	order      int   // New-Order
	delivered  []int // Delivery: the order of each district, or 0
}

type random struct{ *rand.Rand }

func newRandom(seed uint64) random { return random{rand.New(rand.NewPCG(seed, 1))} }

func (r random) between(low, high int) int { return low + r.IntN(high-low+1) }

// nurand is clause 2.1.6.
func (r random) nurand(a, c, low, high int) int {
	return ((r.between(0, a)|r.between(low, high))+c)%(high-low+1) + low
}

func (r random) from(alphabet string, low, high int) string {
	text := make([]byte, r.between(low, high))
	for i := range text {
		text[i] = alphabet[r.IntN(len(alphabet))]
	}
	return string(text)
}

func (r random) text(low, high int) string {
	return r.from("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789", low, high)
}

func (r random) digits(n int) string { return r.from("0123456789", n, n) }

// data is I_DATA or S_DATA.
func (r random) data() string {
	text := r.text(26, 50)
	if r.IntN(10) > 0 {
		return text
	}
	at := r.IntN(len(text) - 7)
	return text[:at] + "ORIGINAL" + text[at+8:]
}

func (r random) address() string {
	return fmt.Sprintf("%s,%s,%s,%s,%s11111", r.text(10, 20), r.text(10, 20), r.text(10, 20), r.text(2, 2), r.digits(4))
}

func lastName(number int) string {
	parts := [...]string{"BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"}
	return parts[number/100] + parts[number/10%10] + parts[number%10]
}

// input draws a transaction. mix has the weight of each kind.
func (r random) input(mix [kinds]int) *input {
	in := &input{key: fmt.Sprintf("%016x%016x", r.Uint64(), r.Uint64()), district: r.between(1, districtCount)}
	for draw := r.IntN(sum(mix[:])); draw >= mix[in.kind]; in.kind++ {
		draw -= mix[in.kind]
	}
	if (in.kind == payment || in.kind == orderStatus) && r.IntN(100) < 60 {
		in.last = lastName(r.nurand(255, 223, 0, 999))
	} else {
		in.customer = r.nurand(1023, 259, 1, customerCount)
	}
	switch in.kind {
	case newOrder:
		for range r.between(5, 15) {
			in.lines = append(in.lines, lineInput{r.nurand(8191, 7911, 1, itemCount), r.between(1, 10)})
		}
		if r.IntN(100) == 0 {
			in.lines[len(in.lines)-1].Item = itemCount + 1
		}
	case payment:
		in.amount = r.between(100, 500_000)
	case delivery:
		in.carrier = r.between(1, 10)
	case stockLevel:
		in.threshold = r.between(10, 20)
	}
	return in
}

func sum(numbers []int) (total int) {
	for _, number := range numbers {
		total += number
	}
	return total
}

// The records below are also quokka's documents.

type warehouse struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	Tax     int    `json:"tax"`
	YTD     int    `json:"ytd"`
}

type district struct {
	warehouse
	Warehouse    int `json:"warehouse"`
	Number       int `json:"number"`
	NextOrder    int `json:"next_order"`
	NextDelivery int `json:"next_delivery"`
}

type item struct {
	Image int    `json:"image"`
	Name  string `json:"name"`
	Price int    `json:"price"`
	Data  string `json:"data"`
}

type stock struct {
	Quantity int        `json:"quantity"`
	YTD      int        `json:"ytd"`
	Orders   int        `json:"orders"`
	Remote   int        `json:"remote"`
	Info     [10]string `json:"info"`
	Data     string     `json:"data"`
}

type customer struct {
	District   string `json:"district"`
	First      string `json:"first"`
	Middle     string `json:"middle"`
	Last       string `json:"last"`
	Address    string `json:"address"`
	Phone      string `json:"phone"`
	Since      int64  `json:"since"`
	Credit     string `json:"credit"`
	Limit      int    `json:"limit"`
	Discount   int    `json:"discount"`
	Balance    int    `json:"balance"`
	YTD        int    `json:"ytd"`
	Payments   int    `json:"payments"`
	Deliveries int    `json:"deliveries"`
	LastOrder  int    `json:"last_order"`
	Data       string `json:"data"`
}

type line struct {
	lineInput
	Supplier int    `json:"supplier"`
	Amount   int    `json:"amount"`
	Info     string `json:"info"`
}

type order struct {
	Customer  int    `json:"customer"`
	Entered   int64  `json:"entered"`
	Carrier   *int   `json:"carrier"`
	Delivered *int64 `json:"delivered"`
	LineCount int    `json:"line_count"`
	Lines     []line `json:"lines"`
}

// key identifies a customer or an order.
type key struct{ district, number int }

func (k key) String() string { return fmt.Sprintf("1-%d-%d", k.district, k.number) }

// population is clause 4.3.3.1. Slices are indexed by number - 1.
type population struct {
	warehouse warehouse
	districts []district
	items     []item
	stocks    []stock
	customers [districtCount][]customer
	orders    [districtCount][]order
}

func populate(now int64) *population {
	r, p := newRandom(1), &population{}
	p.warehouse = warehouse{r.text(6, 10), r.address(), r.between(0, 2000), districtCount * customerCount * initialPayment}
	for range itemCount {
		it := item{r.between(1, 10_000), r.text(14, 24), r.between(100, 10_000), r.data()}
		s := stock{Quantity: r.between(10, 100), Data: r.data()}
		for d := range s.Info {
			s.Info[d] = r.text(24, 24)
		}
		p.items, p.stocks = append(p.items, it), append(p.stocks, s)
	}
	for d := range districtCount {
		own := warehouse{r.text(6, 10), r.address(), r.between(0, 2000), customerCount * initialPayment}
		p.districts = append(p.districts, district{own, 1, d + 1, customerCount + 1, firstNewOrder})
		for c := range customerCount {
			name, credit := c, "GC"
			if c >= 1000 {
				name = r.nurand(255, 157, 0, 999)
			}
			if r.IntN(10) == 0 {
				credit = "BC"
			}
			p.customers[d] = append(p.customers[d], customer{
				District: fmt.Sprintf("1-%d", d+1), First: r.text(8, 16), Middle: "OE", Last: lastName(name),
				Address: r.address(), Phone: r.digits(16), Since: now, Credit: credit, Limit: 5_000_000,
				Discount: r.between(0, 5000), Balance: -initialPayment, YTD: initialPayment, Payments: 1, Data: r.text(300, 500),
			})
		}
		for at, c := range r.Perm(customerCount) {
			o, isNew := order{Customer: c + 1, Entered: now, LineCount: r.between(5, 15)}, at+1 >= firstNewOrder
			if !isNew {
				carrier := r.between(1, 10)
				o.Carrier, o.Delivered = &carrier, &now
			}
			for range o.LineCount {
				l := line{lineInput{r.between(1, itemCount), 5}, 1, 0, r.text(24, 24)}
				if isNew {
					l.Amount = r.between(1, 999_999)
				}
				o.Lines = append(o.Lines, l)
			}
			p.orders[d], p.customers[d][c].LastOrder = append(p.orders[d], o), at+1
		}
	}
	return p
}

// byLastName lists the customer numbers of each last name, ordered by first name.
func byLastName(customers []customer) map[string][]int {
	names := map[string][]int{}
	for at, c := range customers {
		names[c.Last] = append(names[c.Last], at+1)
	}
	for _, numbers := range names {
		sort.Slice(numbers, func(a, b int) bool { return customers[numbers[a]-1].First < customers[numbers[b]-1].First })
	}
	return names
}
