package survey

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestNodeSummary(t *testing.T) {
	table := &metav1.Table{ColumnDefinitions: []metav1.TableColumnDefinition{{Name: "Name"}, {Name: "Status"}}}
	for _, cells := range [][]any{{"a", "Ready"}, {"b", "Ready,SchedulingDisabled"}, {"c", "Unreachable"}, {"d", "NotReady"}} {
		table.Rows = append(table.Rows, metav1.TableRow{Cells: cells})
	}
	if got, want := summarize(table).String(), "2 of 4 Ready; NotReady: d; Unreachable: c"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := summarize(&metav1.Table{}); got.Error == "" {
		t.Errorf("a response that is no table counts as %v", got)
	}
}
