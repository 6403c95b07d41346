package lifecycle

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

// object has the fields of all kinds that TestYear reads.
type object struct {
	Kind     string
	Metadata struct {
		Name              string
		Labels            map[string]string
		CreationTimestamp time.Time
		DeletionTimestamp string
	}
	Spec struct {
		Replicas      int
		Unschedulable bool
	}
	Status struct {
		Phase              string
		ReadyReplicas      int
		Capacity           map[string]string
		LastSuccessfulTime time.Time
	}
}

func (y *team) decode(command string, result any) error {
	out, err := y.query(command + " -o json 2>errors || { cat errors; false; }")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}

// settled wants each Deployment to have exactly its pods, and the CronJob to run.
// So the next step is not blamed for the end of this one.
func (y *team) settled() error {
	var list struct{ Items []object }
	if err := y.decode("sheepctl get pods,deployments,cronjobs -A", &list); err != nil {
		return err
	}
	pods := map[string]int{}
	for _, o := range list.Items {
		name := o.Metadata.Name
		switch o.Kind {
		case "Pod":
			if o.Status.Phase != "Failed" && o.Status.Phase != "Succeeded" {
				pods[o.Metadata.Labels["app"]]++
			}
		case "Deployment":
			if pods[name] != o.Spec.Replicas || o.Status.ReadyReplicas != o.Spec.Replicas {
				return fmt.Errorf("%s wants %d pods, and has %d with %d ready", name, o.Spec.Replicas, pods[name], o.Status.ReadyReplicas)
			}
		case "CronJob":
			last := o.Status.LastSuccessfulTime
			if min(time.Since(last), time.Since(o.Metadata.CreationTimestamp)) > 3*time.Minute {
				return fmt.Errorf("the last success of the CronJob was at %v", last)
			}
		}
	}
	return nil
}

// observe completes the record for the judges. The state of a cluster that is still broken would only repeat that.
func (y *team) observe(healthy bool) {
	var history struct{ Events []year.Event }
	if err := y.decode("sheepctl history", &history); err != nil {
		y.t.Log("the history counts as empty:", err)
	}
	y.log.update(func(r *year.Record) {
		r.History = history.Events
		r.Stored = nil
	})
	for credential, command := range y.revoked {
		if _, err := y.query(command); err == nil {
			y.log.leak(credential + " still works")
		}
	}
	if !healthy {
		return
	}
	await(y.t, y.log.readRows)
	actual := y.actualFacts()
	y.log.update(func(r *year.Record) {
		r.Asked = y.askedFacts()
		r.Actual = actual
	})
}

func (y *team) readSchedule() string {
	return y.desk.ok("sheepctl backup schedule | grep -E '^(Schedule|Target|Volumes):'")
}

func (y *team) askedFacts() map[string]string {
	facts := map[string]string{"backup schedule": y.schedule}
	for _, m := range y.members {
		facts[m.Name+" cordoned"] = "false"
		facts[m.Name+" max-pods"] = fmt.Sprint(m.settings.maxPods)
		if m.database {
			facts[m.Name+" label disk"] = "ssd"
		}
		if m.server {
			facts[m.Name+" server"] = "voter"
			facts[m.Name+" event-ttl"] = fmt.Sprint(m.settings.eventHours, "h")
		}
	}
	return facts
}

func (y *team) actualFacts() map[string]string {
	facts := map[string]string{"backup schedule": y.readSchedule()}
	var nodes struct{ Items []object }
	must(y.t, y.decode("sheepctl get nodes", &nodes))
	for _, node := range nodes.Items {
		name := node.Metadata.Name
		facts[name+" cordoned"] = fmt.Sprint(node.Spec.Unschedulable)
		facts[name+" max-pods"] = node.Status.Capacity["pods"]
		for key, value := range node.Metadata.Labels {
			if !strings.Contains(key, "kubernetes.io/") { // the agent's own labels
				facts[name+" label "+key] = value
			}
		}
	}
	var status struct {
		Members []struct{ Name, Role string }
	}
	must(y.t, y.decode("sheepctl cluster status", &status))
	for _, server := range status.Members {
		facts[server.Name+" server"] += strings.NewReplacer("leader", "voter", "follower", "voter").Replace(server.Role)
	}
	for _, m := range y.members {
		const read = `cat /etc/shepherd/server.yaml 2>/dev/null | tr -d '"' | sed -n 's/^event-ttl: //p'`
		facts[m.Name+" event-ttl"] = m.ok(read)
	}
	return facts
}
