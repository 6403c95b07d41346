package e2e

import (
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// shopWithDatabase has a replica of web on each of two nodes, with a host port and a second container. Only they may reach db.
const shopWithDatabase = `apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {PASSWORD: hunter2}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: {matchLabels: {app: web}}, topologyKey: kubernetes.io/hostname}]
      volumes: [{name: scratch, emptyDir: {}}, {name: login, secret: {secretName: login}}]
      containers:
      - name: web
        image: ` + webRef + `
        ports: [{containerPort: 8080, hostPort: 8099}]
        envFrom: [{secretRef: {name: login}}]
        volumeMounts: [{name: scratch, mountPath: /tmp}, {name: login, mountPath: /login}]
        livenessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, failureThreshold: 30}
      - {name: helper, image: ` + toolsRef + `, args: [sleep]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, publishNotReadyAddresses: true, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]
`

// TestRunFromADeployment runs migrations and consoles with the role edit, and loses their connections.
func TestRunFromADeployment(t *testing.T) {
	testenv.Program(t, "script")
	c := ownCluster(t, 2)
	admin := emptySpace(t, c, "shop")
	admin.apply(t, shopWithDatabase+"---\n"+manifest("db", 1))
	admin.run(t, "rollout", "status", "deployment", "--timeout=300s")
	p := new(*admin)
	p.kubeconfig = filepath.Join(t.TempDir(), "ci")
	admin.run(t, "access", "grant", "ci", "--role", "edit", "-n", "shop", "--file", p.kubeconfig)
	ci := imageUser{t, p}
	const run = "run task --from deployment/web --image " + toolsRef + " "

	if out := p.run(t, append(strings.Fields(run+"-q -- /tools look"), "env PASSWORD", "say $(PASSWORD) $$")...); out != "hunter2\n$(PASSWORD) $$\n" {
		t.Errorf("the command has printed %q", out)
	}
	ci.exits(3, run+"-- /tools exit 3", "out\n", "err\n", "exit code 3")
	ci.exits(0, run+"-- /tools show /login/PASSWORD", "hunter2")
	ci.exits(0, run+"-- /tools call http://db")
	if out, code := p.try(t, "some input\n", strings.Fields(run+"-i -- /tools cat")...); code != 0 || !strings.Contains(out, "copied 11") {
		t.Errorf("with piped input: exit code %d:\n%s", code, out)
	}
	ci.exits(0, run+"-it -- /tools exit 0", "out\n")
	ci.exits(128, run+"-- /missing", "/missing")
	ci.exits(1, "run task --from deployment/web --image e2e/absent:1 --pod-running-timeout 1s -- x", "has not started", "absent")
	ci.exits(1, "run task --from service/web -- x", "names no Deployment")
	ci.exits(1, "run task --from deployment/web --port 80 -- x", "--port does not work")
	ci.exits(1, "run task --from deployment/web", "-- COMMAND")
	ci.exits(1, "run task", "--image is required")
	p.run(t, "wait", "--for=delete", "pod/task", "--timeout=300s")

	t.Run("console", func(t *testing.T) {
		returnToConsole(t, p, "run console --from deploy/web --image "+toolsRef+" -it -- /tools cat")
	})

	// The client dies, and then all that is between its successor and the pod.
	args := strings.Fields(run + "-- /tools tick /tmp/done")
	first := p.start(t, args...)
	first.await(t, "tick 3\n")
	first.stop()
	pod := c.pod(t, "shop", "task")
	ci.exits(1, run+"-- /tools exit 0", "still runs another command")
	if out := p.run(t, "get", "endpointslices", "-l", "kubernetes.io/service-name=web", "-o", "yaml"); strings.Contains(out, "name: task") {
		t.Errorf("the Service leads to the pod:\n%s", out)
	}
	second := p.start(t, args...)
	second.await(t, "following it")
	second.await(t, "tick 100\n")
	for _, h := range c.hosts() {
		noError(t, h.Daemon.Kill())
	}
	for _, h := range c.hosts() {
		noError(t, h.Daemon.Start())
	}
	c.awaitOutput(t, p, "-n shop exec task -- /tools write /tmp/done x", "")
	code := second.end(t)
	out, _ := second.output()
	if code != 7 || !strings.Contains(out, "the end") {
		t.Errorf("the exit code is %d, want 7 after the last line:\n%s", code, out[max(len(out)-1000, 0):])
	}
	for i, match := range regexp.MustCompile(`tick (\d+)\n`).FindAllStringSubmatch(out, -1) {
		if match[1] != strconv.Itoa(i) {
			t.Fatalf("line %d of the pod %s is %q", i, pod.UID, match[0])
		}
	}

	// webapp exits with 0 when it is told to stop.
	stopped := p.start(t, strings.Fields("run stopped --from deployment/web -- /webapp")...)
	stopped.await(t, "serves on")
	p.run(t, "delete", "pod", "stopped", "--wait=false")
	if code := stopped.end(t); code != 1 {
		out, _ := stopped.output()
		t.Errorf("a command that was stopped has the exit code %d:\n%s", code, out)
	}

	p.run(t, "delete", "secret", "login")
	ci.exits(1, run+"--pod-running-timeout 1s -- /tools exit 0", "has not started", "login")
}

// returnToConsole kills the terminal of a console, and opens it again.
func returnToConsole(t *testing.T, p *clientProgram, line string) {
	open := func() (*background, io.Writer) {
		client := p.command("", strings.Fields(line)...)
		cmd := exec.Command("script", "-eqc", "exec "+strings.Join(client.Args, " "), "/dev/null")
		cmd.Env = client.Env
		keys, err := cmd.StdinPipe()
		noError(t, err)
		screen := p.background(t, cmd, "the console")
		screen.await(t, "press Enter")
		return screen, keys
	}
	screen, keys := open()
	_, err := fmt.Fprint(keys, "first\r")
	noError(t, err)
	testenv.Until(t, "the first line in the log", func() bool { return strings.Count(p.run(t, "logs", "console"), "first") == 2 })
	screen.stop()

	screen, keys = open()
	screen.await(t, "first")
	_, err = fmt.Fprint(keys, "second\r")
	noError(t, err)
	testenv.Until(t, "the second line in the log", func() bool { return strings.Count(p.run(t, "logs", "console"), "second") == 2 })
	_, err = fmt.Fprint(keys, "\x04")
	noError(t, err)
	screen.await(t, "copied 13")
	if code := screen.end(t); code != 0 {
		out, _ := screen.output()
		t.Errorf("the console has ended with %d:\n%s", code, out)
	}
}
