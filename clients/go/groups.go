package quokka

import (
	"encoding/json"
	"strings"
)

// A ViewGroup has figures of documents. Its parts have just the columns that were asked for.
type ViewGroup[Document any] struct {
	By, Sum, Min, Max Document
	Count             int64
	// Avg is by the names of columns, since that of integers has a fraction.
	Avg map[string]*float64
}

// UnmarshalJSON reads a group as the server writes it.
func (g *ViewGroup[Document]) UnmarshalJSON(text []byte) error {
	var common map[string]any
	if err := decode(text, &common); err != nil {
		return err
	}
	figures := map[string]any{}
	for _, name := range []string{"count", "sum", "avg", "min", "max"} {
		figures[name] = common[name]
		delete(common, name)
	}
	figures["by"] = common
	for _, name := range []string{"by", "sum", "min", "max"} {
		if columns, isThere := figures[name].(map[string]any); isThere {
			columns["key"] = "" // No document is without one.
		} else {
			delete(figures, name)
		}
	}
	text, err := json.Marshal(figures)
	if err != nil {
		return err
	}
	return decode(text, (*plainGroup[Document])(g))
}

type plainGroup[Document any] ViewGroup[Document]

// Groups asks for figures of the documents that fit; without [Column.By], all are one group.
func (v view[Document]) Groups(parameters ...Parameter) Query[ViewGroup[Document]] {
	parameters = append([]Parameter{forGroups("count", "true")}, parameters...)
	return Query[ViewGroup[Document]]{v.client, v.name, true, parameters}
}

func forGroups(name, value string) Parameter {
	return Parameter{name: name, value: value, isForGroups: true}
}

// OrderGroups orders by figures such as "-sum.price" and "count"; with "-", the largest first.
func OrderGroups(figures ...string) Parameter {
	return forGroups("order", strings.Join(figures, ","))
}

// By makes a group of each value of the column.
func (c Column[Value]) By() Parameter { return forGroups("by", c.name) }

// Sum asks for its sum in each group.
func (c Column[Value]) Sum() Parameter { return forGroups("sum", c.name) }

// Avg asks for its average.
func (c Column[Value]) Avg() Parameter { return forGroups("avg", c.name) }

// Min asks for its smallest value.
func (c Column[Value]) Min() Parameter { return forGroups("min", c.name) }

// Max asks for its largest value.
func (c Column[Value]) Max() Parameter { return forGroups("max", c.name) }
