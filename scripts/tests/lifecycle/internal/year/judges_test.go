package year

import (
	"slices"
	"testing"
	"time"
)

func at(second int64) time.Time { return time.Unix(second, 0) }

func span(start, end int64) Span { return Span{at(start), at(end)} }

// goodRecord has a reboot that cuts a connection, and a lost machine with a long outage and a restore.
func goodRecord() *Record {
	return &Record{
		Rows:      map[int]time.Time{1: at(10), 2: at(90)},
		Stored:    map[int]bool{1: true},
		Rollbacks: []Span{span(50, 300)},
		Outages: []Outage{
			{Visitor: Visitor{App: "chat", Through: "ingress"}, Span: span(11, 12)},
			{Visitor: Visitor{App: "shop"}, Span: span(100, 300)},
		},
		Routines:  []Routine{{span(10, 40), []string{"that cuts long connections to ingress and shop/shop"}}},
		Accidents: []Accident{{Span: span(100, 310), Machine: "m1"}},
		Successes: []Success{{Span: span(10, 40)}, {Span: span(101, 102), Diagnosis: true}},
		Messages: []Message{
			{Received: at(130), Status: "failed", Check: "node", Subject: "node/m1", Effect: "shop.internal is down"},
			{Received: at(340), Started: at(110), Status: "resolved", Check: "site", Subject: "host/shop.internal"},
		},
		History: []Event{{Span: span(105, 305), Kind: "finding", Subject: "host/shop.internal"}},
		Asked:   map[string]string{"m1 label disk": "ssd"},
		Actual:  map[string]string{"m1 label disk": "ssd"},
	}
}

func TestEachJudgeObjects(t *testing.T) {
	for _, c := range []struct {
		name   string
		judges []int
		spoil  func(*Record)
	}{
		{"nothing", nil, func(*Record) {}},
		{"a row from before the backup", []int{1}, func(r *Record) { delete(r.Stored, 1) }},
		{"a rollback that nobody chose", []int{1}, func(r *Record) { r.Rollbacks = nil }},
		{"a leak", []int{2}, func(r *Record) { r.Leaks = []string{"a page"} }},
		{"a silent plan", []int{3}, func(r *Record) { r.Routines[0].Warnings = nil }},
		{"downtime in place of a cut", []int{3}, func(r *Record) { r.Outages[0].End = at(30) }},
		{"a failed page in place of a cut", []int{3}, func(r *Record) { r.Outages[0].Visitor = Visitor{App: "shop"} }},
		{"an accident that spreads", []int{3, 5}, func(r *Record) { r.Accidents[0].Machine = "" }},
		{"an early success", []int{4}, func(r *Record) { r.Successes[0].End = at(290) }},
		{"a blind doctor", []int{4}, func(r *Record) { r.Successes[1].Span = span(120, 121) }},
		{"an untold site", []int{5}, func(r *Record) { r.Messages[0].Effect = "shop/ledger is down" }},
		{"no history", []int{5}, func(r *Record) { r.History = nil }},
		{"the wrong machine", []int{5}, func(r *Record) { r.Messages[0].Subject = "node/m2" }},
		{"an early end", []int{5}, func(r *Record) { r.Messages[1].Received = at(200) }},
		{"a lost label", []int{6}, func(r *Record) { clear(r.Actual) }},
		{"a new role", []int{6}, func(r *Record) { r.Actual["m4 server"] = "voter" }},
		{"a dead end", []int{7}, func(r *Record) { r.DeadEnds = []string{"no advice"} }},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := goodRecord()
			c.spoil(r)
			var objecting []int
			for i, judge := range Judges {
				if len(judge.Object(r, at(400))) > 0 {
					objecting = append(objecting, i+1)
				}
			}
			if !slices.Equal(objecting, c.judges) {
				t.Errorf("the judges %v object, want %v", objecting, c.judges)
			}
		})
	}
}
