// What the scenarios cannot say, since it is about Go alone. `plug check` runs it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	awkward "suite/clients/awkward"
	quokka "suite/clients/suite"
)

func readAndWritten[Record any](text string) string {
	var record Record
	if err := json.Unmarshal([]byte(text), &record); err != nil {
		return err.Error()
	}
	written, err := json.Marshal(record)
	if err != nil {
		return err.Error()
	}
	return string(written)
}

func TestRecordsKeepWhatTheyAreGiven(t *testing.T) {
	event, view := readAndWritten[awkward.EventState], readAndWritten[awkward.ViewState]
	account := readAndWritten[quokka.AccountState]
	for _, row := range []struct {
		through    func(string) string
		text, want string
	}{
		{event, `{"":1,"-":2,"__proto__":3,"a\nb":4,"a\"b":5,"a,b":6,"a-b":7,"type":8,"😀":9}`, ""},
		{event, "{\"__proto__\":0,\"a-b\":0,\"a`b\":1,\"type\":0}", ""},
		{view, `{"anything":[18446744073709551615,{"a":-9007199254740993}]}`, ""},
		{view, `{"children":[],"open":{"more":9007199254740993,"name":""}}`, ""},
		{view, `{"open":{"new":"text"}}`, `{"open":{}}`},
		{account, `{"balance":1,"Balance":2}`, `{"balance":1}`},
		{account, `{"owner":"bob"}`, "AccountState.Balance: a value is missing"},
	} {
		if row.want == "" {
			row.want = row.text
		}
		if got := row.through(row.text); got != row.want {
			t.Errorf("%s became %s, not %s", row.text, got, row.want)
		}
	}
}

func TestANumberOutOfRangeIsNotDropped(t *testing.T) {
	var state awkward.ViewState
	if json.Unmarshal([]byte(`{"open":{"big":10000000000000000000}}`), &state) == nil {
		t.Errorf("it became %v", state.Open)
	}
}

func TestWhatHappenedIsNotCalledUnknown(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
		out.Write([]byte(`{"version":2,"response":{"balance":"much"}}`))
	}))
	defer server.Close()
	client, _ := quokka.Connect([]string{server.URL}, quokka.Options{})
	_, err := client.Account("a").Charge(context.Background(), quokka.AccountCharge{Amount: 1})
	var unreadable *quokka.Unreadable
	if !errors.As(err, &unreadable) || unreadable.Command.ID == "" {
		t.Errorf("it is told as %v", err)
	}
}

func TestANilListIsAnEmptyOne(t *testing.T) {
	if got := string(awkward.View{}.RowsCommand(nil).Request); got != "[]" {
		t.Errorf("the request is %s", got)
	}
}

func TestACommandOfWrongArgumentsCannotBeStored(t *testing.T) {
	_, err := json.Marshal(quokka.Account{}.ChargeCommand(quokka.AccountCharge{}, quokka.ID("")))
	if err == nil || !strings.Contains(err.Error(), "the command id is empty") {
		t.Errorf("an empty id: %v", err)
	}
	var unsupported *json.UnsupportedValueError
	_, err = json.Marshal(quokka.Account{}.PeekCommand(math.NaN()))
	if !errors.As(err, &unsupported) {
		t.Errorf("a request that is no JSON: %v", err)
	}
}

// The client's own types leave these names to entity types.
var _ = []any{awkward.Event{}.PutCommand, awkward.Page{}.Touch, awkward.Document{}.Touch}

func TestASumBeyond64BitsIsAnError(t *testing.T) {
	var group quokka.ViewGroup[quokka.AccountByOwnerDocument]
	err := json.Unmarshal([]byte(`{"count":2,"sum":{"balance":9223372036854775808}}`), &group)
	if err == nil {
		t.Errorf("it became %v", group.Sum.Balance)
	}
}
