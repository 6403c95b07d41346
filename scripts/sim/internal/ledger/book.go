package ledger

import (
	"encoding/json"
	"fmt"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

// Book is the object that holds the list, as the arguments of a container.
type Book struct {
	objects       [][2]string // the paths and bodies that create it
	path, pointer string      // of the object, and of the container in it
}

const (
	replicaSets = "/apis/apps/v1/namespaces/default/replicasets"
	widgets     = "/apis/example.com/v1/namespaces/default/widgets"
	container   = "/spec/template/spec/containers/0"
	template    = `"template":{"metadata":{"labels":{"app":"ledger"}},"spec":{"containers":[{"name":"main","image":"app:1","workingDir":"/0","args":["0"]}]}}`
)

var (
	// ReplicaSet has no pods. Its controller writes the status after each append.
	ReplicaSet = Book{path: replicaSets + "/ledger", pointer: container, objects: [][2]string{
		{replicaSets, `{"metadata":{"name":"ledger"},"spec":{"replicas":0,"selector":{"matchLabels":{"app":"ledger"}},` + template + `}}`},
	}}
	// Widget is a custom resource.
	Widget = Book{path: widgets + "/ledger", pointer: container, objects: [][2]string{
		workload.WidgetDefinition,
		{widgets, `{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"ledger"},"spec":{` + template + `}}`},
	}}
)

func entries(body []byte) ([]string, error) {
	var book struct {
		Spec struct {
			Template struct {
				Spec struct{ Containers []struct{ Args []string } }
			}
		}
	}
	if err := json.Unmarshal(body, &book); err != nil {
		return nil, err
	}
	if containers := book.Spec.Template.Spec.Containers; len(containers) == 1 {
		return containers[0].Args, nil
	}
	return nil, fmt.Errorf("there is not one container in %s", body)
}
