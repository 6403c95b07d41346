// Command loopcsi is the CSI driver of the end-to-end tests. Its disks are the loop devices of
// scripts/internal/cloud. With -node it is the node plugin and its registrar. Without, it does the
// work of the provisioner, attacher and resizer sidecars. The YAML files beside it install it.
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"syscall"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// nodeIDPrefix makes a node's ID differ from its name, as in a real cloud.
const nodeIDPrefix = "instance-"

func main() {
	var api cloud.Client
	flag.StringVar(&api.Driver, "name", "loop.csi.test", "name of the driver")
	flag.StringVar(&api.Dir, "cloud", "/cloud", "directory with the cloud's API socket")
	node := flag.String("node", "", "run the node plugin for this node instead of the controller")
	zone := flag.String("zone", "", "topology zone of the node")
	limit := flag.Int64("attach-limit", 0, "maximum number of volumes on the node; 0 is unlimited")
	password := flag.String("password", "", "password that the secrets of node calls must contain")
	publish := flag.Bool("publish", true, "support ControllerPublishVolume")
	flag.Parse()
	api.Direct = !*publish
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var err error
	if *node == "" {
		err = runController(ctx, api)
	} else {
		err = servePlugin(ctx, &nodeServer{cloud: api, name: *node, zone: *zone, limit: *limit, password: *password})
	}
	if err != nil {
		log.Fatal(err)
	}
}
