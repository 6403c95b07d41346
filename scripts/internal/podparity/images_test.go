package podparity

import (
	"archive/tar"
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/shepherd-project/shepherd/scripts/internal/kubenode"
)

// recipe describes an image. A layer has one file per line: its type, mode, owner, path, and content or target.
// The types are directory, file, link, hard link, pipe, char device, the inspector, and the inspector with a capability.
type recipe struct {
	Config v1.Config
	Layers []string
}

// baseLayer is the lowest layer of every image.
const baseLayer = "i 755 0:0 inspector"

const (
	debianAccounts = `d 755 0:0 etc
		f 644 0:0 etc/passwd root:x:0:0:root:/root:/bin/bash\napp:x:1000:1000::/home/app:/bin/sh\nnobody:x:65534:65534::/nonexistent:/bin/false\n
		f 644 0:0 etc/group root:x:0:\naudio:x:29:app\nstaff:x:50:app,nobody\napp:x:1000:\nnogroup:x:65534:\n`
	// In Alpine, a user is also a member of the group with its name.
	alpineAccounts = `d 755 0:0 etc
		f 644 0:0 etc/passwd root:x:0:0:root:/root:/bin/ash\napp:x:1000:1000::/home/app:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n
		f 644 0:0 etc/group root:x:0:root\nwheel:x:10:root\nstaff:x:50:\napp:x:1000:app\n`
	linkedAccounts = `f 444 0:0 store/passwd # accounts\n\nroot:x:0:0::/root:/bin/sh\napp:x:1000:100::/home/app:/bin/sh\nnobody:x:65534:65534::/:
		f 444 0:0 store/group users:x:100:\nstaff:x:50:app
		l 777 0:0 etc/passwd /store/passwd
		l 777 0:0 etc/group ../store/group`
	danglingLinks = `l 777 0:0 etc/resolv.conf ../run/systemd/resolve/stub-resolv.conf
		l 777 0:0 etc/localtime /usr/share/zoneinfo/UTC
		l 777 0:0 etc/mtab /proc/mounts`
	appFiles = `d 750 1000:1000 opt/app
		f 640 1000:50 opt/app/conf from the image
		f 4755 0:0 opt/app/setuid x
		h 4755 0:0 opt/app/same opt/app/setuid
		p 600 0:0 opt/app/pipe
		d 2775 0:50 opt/app/cache
		f 644 0:0 opt/app/cache/old x`
	deviceFiles    = "c 666 0:0 dev/null\nc 666 0:0 srv/null"
	capableProgram = "I 755 0:0 bin/capable"
	ownersProgram  = "i 744 0:0 bin/owners"
)

// layouts are runs of layers that an image may have.
var layouts = [][]string{
	{"d 755 0:0 run\nl 777 0:0 var/run /run\nd 1777 0:0 tmp"},
	{"l 777 0:0 var/run ../run"},
	{danglingLinks},
	{"f 600 1000:0 etc/hosts from the image\nf 644 0:0 etc/hostname builder\nf 644 0:0 etc/localtime UTC"},
	{appFiles},
	{appFiles, "f 0 0:0 opt/app/.wh.conf\nf 0 0:0 opt/app/cache/.wh..wh..opq\nf 644 0:0 opt/app/cache/new y"},
	{appFiles, "", "f 644 0:0 opt/app/later z", appFiles},
	{"d 770 1000:0 srv/data\nf 660 1000:0 srv/data/seed x\nl 777 0:0 data /srv/data"},
	{"d 700 999:999 data\nf 600 999:999 data/seed x\nd 755 1000:1000 home/app"},
	{"d 700 0:0 ./\nf 644 0:0 ./dotted x\nf 644 100000:100000 /rooted x\nf 644 0:0 größe/" + strings.Repeat("n", 120) + " x"},
	{"d 755 0:0 lib\nf 644 0:0 lib/a x\nl 777 0:0 share lib", "l 777 0:0 lib usr/lib\nd 711 0:0 share\nf 644 0:0 usr/lib/b y"},
	{deviceFiles},
}

// launchers are ways in which an image starts the inspector.
var launchers = []recipe{
	{Config: v1.Config{Entrypoint: []string{"/inspector"}}},
	{Config: v1.Config{Entrypoint: []string{"/inspector", "entry"}, Cmd: []string{"$(PLAIN)", ""}}},
	{Config: v1.Config{Cmd: []string{"/inspector", "cmd"}}},
	{Config: v1.Config{Entrypoint: []string{""}, Cmd: []string{"/inspector"}}},
	{Config: v1.Config{Entrypoint: []string{"app"}}, Layers: []string{"l 777 0:0 usr/local/bin/app /inspector"}},
	{Config: v1.Config{Entrypoint: []string{"/start.sh"}, Cmd: []string{"serve"}}, Layers: []string{`f 755 0:0 start.sh #!/inspector -e\n`}},
	{Config: v1.Config{Entrypoint: []string{"/bin/capable"}}, Layers: []string{capableProgram}},
	{Config: v1.Config{Entrypoint: []string{"/bin/owners"}}, Layers: []string{ownersProgram}},
}

// generatedImages is how many images the generator chooses from.
const generatedImages = 60

func generatedImage(i int) string { return fmt.Sprintf("image-%d:1", i) }

// images returns all recipes by their references.
var images = sync.OnceValue(func() map[string]recipe {
	run := []string{"/inspector"}
	all := map[string]recipe{
		"plain:1":    {v1.Config{Entrypoint: run}, []string{debianAccounts, layouts[0][0]}},
		"nonroot:1":  {v1.Config{Entrypoint: run, User: "1000"}, []string{debianAccounts, layouts[0][0]}},
		"linked:1":   {v1.Config{Entrypoint: run}, []string{linkedAccounts}},
		"alpine:1":   {v1.Config{Entrypoint: run}, []string{alpineAccounts}},
		"dangling:1": {v1.Config{Entrypoint: run}, []string{danglingLinks, deviceFiles}},
		"capable:1":  {v1.Config{Entrypoint: []string{"/bin/capable"}, User: "1000"}, []string{capableProgram}},
		"owners:1":   {v1.Config{Entrypoint: []string{"/bin/owners"}, User: "1000"}, []string{ownersProgram}},
		"grouped:1":  {v1.Config{Entrypoint: run, User: "1000:50"}, []string{debianAccounts}},
		"unknown:1":  {v1.Config{Entrypoint: run, User: "unknown"}, []string{debianAccounts}},
		"volumes:1":  {v1.Config{Entrypoint: run, Volumes: map[string]struct{}{"/opt/app": {}, "/data/db": {}}}, []string{appFiles}},
		"reset:1":    {v1.Config{Entrypoint: []string{""}, Cmd: run, Env: []string{"A=1", "A=2", "B=1", "B", "HOME="}}, []string{debianAccounts}},
		"empty:1":    {},
	}
	for i := range generatedImages {
		all[generatedImage(i)] = generateImage(dice{rand.New(rand.NewPCG(0, uint64(i)))})
	}
	return all
})

func generateImage(d dice) (r recipe) {
	users := []string{"", "", "", "0", "1000", "1000:1000", "65532:65532", "1000:0"}
	if d.chance(75) {
		r.Layers = append(r.Layers, pick(d, debianAccounts, debianAccounts, alpineAccounts, linkedAccounts))
		users = append(users, "app", "app", "app:staff", "nobody", "root")
	}
	for range d.IntN(4) {
		r.Layers = append(r.Layers, pick(d, layouts...)...)
	}
	launcher := pick(d, launchers[:pick(d, 3, len(launchers))]...)
	r.Config, r.Layers = launcher.Config, append(r.Layers, launcher.Layers...)
	r.Config.User = pick(d, users...)
	r.Config.WorkingDir = pick(d, "", "", "/", "/project/dir", "/data", "/var/run/app")
	r.Config.StopSignal = pick(d, "", "", "", "", "SIGQUIT", "SIGRTMIN+3", "2", "USR1")
	r.Config.Env = some(d, 3, "PATH=/usr/local/bin:/usr/bin", "PLAIN=from the image", "HOME=/image", "HOSTNAME=builder", "TERM=dumb",
		"EMPTY=", "OPTS=-Da=b $(PLAIN)", "PLAIN=again", "DB_PORT=5432")
	for _, path := range some(d, pick(d, 0, 0, 2), "/data", "/data/db", "/opt/app", "/var/cache/", "/tmp") {
		if r.Config.Volumes == nil {
			r.Config.Volumes = map[string]struct{}{}
		}
		r.Config.Volumes[path] = struct{}{}
	}
	return r
}

// imageArchive packs the images of the cases.
func imageArchive(cases []*testCase, inspector []byte) ([]byte, error) {
	used, layers := map[string]kubenode.Image{}, map[string][]byte{}
	for _, c := range cases {
		for _, each := range c.containers() {
			r, exists := images()[each.Image]
			if !exists {
				continue
			}
			img := kubenode.Image{Ref: each.Image, Config: r.Config}
			for _, text := range append([]string{baseLayer}, r.Layers...) {
				if layers[text] == nil {
					layers[text] = packLayer(text, inspector)
				}
				img.Layers = append(img.Layers, layers[text])
			}
			used[each.Image] = img
		}
	}
	return kubenode.Archive(slices.Collect(maps.Values(used))...)
}

// netBindService is the extended attribute that `setcap cap_net_bind_service=ep` writes.
var netBindService = "\x01\x00\x00\x02\x00\x04" + strings.Repeat("\x00", 14)

func packLayer(text string, inspector []byte) []byte {
	var out bytes.Buffer
	layer := tar.NewWriter(&out)
	for line := range strings.Lines(text) {
		fields := append(strings.SplitN(strings.TrimSpace(line), " ", 5), "")
		h := &tar.Header{Name: fields[3], Mode: must(strconv.ParseInt(fields[1], 8, 64)), Typeflag: tar.TypeReg}
		must(fmt.Sscanf(fields[2], "%d:%d", &h.Uid, &h.Gid))
		var data []byte
		switch fields[0] {
		case "d":
			h.Typeflag = tar.TypeDir
		case "f":
			data = []byte(strings.ReplaceAll(fields[4], `\n`, "\n"))
		case "l":
			h.Typeflag, h.Linkname = tar.TypeSymlink, fields[4]
		case "h":
			h.Typeflag, h.Linkname = tar.TypeLink, fields[4]
		case "p":
			h.Typeflag = tar.TypeFifo
		case "c":
			h.Typeflag, h.Devmajor, h.Devminor = tar.TypeChar, 1, 3
		case "i":
			data = inspector
		case "I":
			data, h.PAXRecords = inspector, map[string]string{"SCHILY.xattr.security.capability": netBindService}
		}
		h.Size = int64(len(data))
		must(0, layer.WriteHeader(h))
		must(layer.Write(data))
	}
	must(0, layer.Close())
	return out.Bytes()
}
