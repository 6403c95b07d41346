package controllerparity

import "fmt"

const localSource = "local: {path: /data}"

func volumeOn(key, value string) string {
	const format = "nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: %s, operator: In, values: [%s]}]}]}}"
	return fmt.Sprintf(format, key, value)
}

func mounting(claims ...string) string {
	var volumes []string
	for i, claim := range claims {
		volumes = append(volumes, fmt.Sprintf("{name: v%d, persistentVolumeClaim: {claimName: %s}}", i, claim))
	}
	return "volumes: [" + commas(volumes...) + "]"
}

// addClasses adds two classes that wait for a pod. Any other name is that of a class which binds at once.
func (g *placementGenerator) addClasses() {
	const class = `{kind: StorageClass, metadata: {name: %s}, volumeBindingMode: WaitForFirstConsumer, provisioner: %s}`
	g.add(class, "$-manual", "kubernetes.io/no-provisioner")
	topologies := "allowedTopologies: [{matchLabelExpressions: [{key: " + zoneKey + ", values: [$-a, $-b]}]}]"
	g.add(class, "$-dynamic", commas("example.com/test", g.sometimes(2, topologies)))
}

// addVolume gives each volume another size, so that the binders' choice is no matter of chance.
func (g *placementGenerator) addVolume(gigabytes int, labels string, spec ...string) (name string) {
	name = fmt.Sprint("$-v", len(g.world))
	g.add(`{kind: PersistentVolume, metadata: {name: %s, labels: {%s}}, spec: {capacity: {storage: %dMi}, %s}}`,
		name, labels, gigabytes<<10+len(g.world), commas(spec...))
	return name
}

// addClaim gives each claim another size, for the same reason.
func (g *placementGenerator) addClaim(name string, gigabytes int, spec ...string) {
	g.add(`{kind: PersistentVolumeClaim, metadata: {name: %s, namespace: $},
		spec: {resources: {requests: {storage: %dMi}}, %s}}`, name, gigabytes<<10-len(g.world), commas(spec...))
}

const oneWriter, manyWriters = "accessModes: [ReadWriteOnce]", "accessModes: [ReadWriteOnce, ReadWriteMany]"

// claimsOfAPod gives one pod several claims, which compete for volumes of all sorts.
func (g *placementGenerator) claimsOfAPod() {
	g.addNodes(equalNodes)
	g.addClasses()
	anyClass := func() string { return "storageClassName: " + g.oneOf("$-manual", "$-manual", "$-dynamic", "$-now") }
	usual := anyClass()
	class := func() string { return g.oneOf(usual, usual, usual, usual, anyClass()) }
	claims := []string{"a", "b", "c"}[:1+g.IntN(3)]
	var volumes []string
	hasReservation := false
	for i := range 5 + g.IntN(7) {
		labels := g.sometimes(2, "disk: ssd")
		source := commas(localSource, volumeOn(hostKey, g.oneOf(g.nodes...)))
		switch g.IntN(6) {
		case 0:
			source = commas(localSource, volumeOn(zoneKey, g.oneOf("$-a", "$-b")))
		case 1:
			source = "nfs: {server: files.test, path: /data}"
			labels = commas(labels, g.oneOf("", zoneKey+": $-a", zoneKey+": $-b__$-c"))
		case 2:
			source = commas(source, g.sometimes(3, "volumeMode: Block"))
		}
		ownClass, modes := class(), g.oneOf(oneWriter, manyWriters)
		if i == 0 && g.IntN(3) == 0 {
			hasReservation = true
			ownClass = commas(g.oneOf(ownClass, ""), "claimRef: {namespace: $, name: "+g.oneOf("a", "a", "absent")+"}")
		}
		if hasReservation {
			modes = manyWriters // Kubernetes would ignore the reservation for a free volume with fewer modes
		}
		volumes = append(volumes, g.addVolume(1+g.IntN(4), labels, source, ownClass, modes))
	}
	for _, name := range claims {
		ownClass := class()
		wish := g.sometimes(8, "volumeName: "+g.oneOf(volumes...))
		if ownClass != "storageClassName: $-dynamic" { // provisioners refuse a selector
			wish = commas(wish, g.sometimes(6, "selector: {matchLabels: {disk: ssd}}"))
		}
		g.addClaim(name, 1+g.IntN(3), ownClass, wish, g.oneOf(oneWriter, oneWriter, oneWriter, "accessModes: [ReadWriteMany]"))
	}
	if g.IntN(20) == 0 {
		claims = append(claims, "absent")
	}
	p := g.draft()
	p.spec = mounting(claims...)
	g.addNewPod(p)
}

// podsOfAClaim is a batch whose pods share new claims. All nodes are alike, so no choice changes who stays Pending.
func (g *placementGenerator) podsOfAClaim() {
	g.batch = true
	g.addNodes(equalNodes)
	g.addClasses()
	class := "storageClassName: " + g.oneOf("$-manual", "$-manual", "$-manual", "$-dynamic")
	modes := g.oneOf(oneWriter, oneWriter, oneWriter, "accessModes: [ReadWriteOncePod]")
	for range g.IntN(4) {
		for _, node := range g.nodes {
			g.addVolume(1, "", class, modes, localSource, volumeOn(hostKey, node))
		}
	}
	groups, claimsEach := 1+g.IntN(4), 1+g.IntN(2)
	var pods []*draftPod
	for group := range groups {
		var claims []string
		for i := range claimsEach {
			claims = append(claims, fmt.Sprint("data", group, "-", i))
			g.addClaim(claims[i], 1, class, modes)
		}
		pods = append(pods, &draftPod{namespace: "$", labels: "app: web", spec: mounting(claims...)})
	}
	if groups == 1 {
		pods[0].requests = g.sometimes(2, "cpu: 2")
	}
	for range 1 + g.IntN(3) {
		for _, p := range pods {
			g.addNewPod(p)
		}
	}
}

// scarceVolumes has a CSI driver with attach limits and storage capacities, and claims for one pod at a time.
func (g *placementGenerator) scarceVolumes() {
	g.addPriorities()
	g.addNodes(equalNodes)
	g.add(`{kind: CSIDriver, metadata: {name: $.example.com}, spec: {attachRequired: false, storageCapacity: true}}`)
	g.add(`{kind: StorageClass, metadata: {name: $-csi}, volumeBindingMode: WaitForFirstConsumer,
		provisioner: $.example.com}`)
	addBound := func(modes, labels string) string {
		claim := fmt.Sprint("data", len(g.world))
		modes = "storageClassName: $-csi, accessModes: [" + modes + "]"
		volume := g.addVolume(1, labels, modes, "csi: {driver: $.example.com, volumeHandle: "+claim+"}")
		g.addClaim(claim, 1, modes, "volumeName: "+volume)
		return claim
	}
	var inUse []string
	for _, node := range g.nodes {
		g.add(`{kind: CSINode, metadata: {name: %s},
			spec: {drivers: [{name: $.example.com, nodeID: %[1]s, allocatable: {count: %s}}]}}`, node, g.oneOf("1", "1", "2"))
		g.add(`{kind: CSIStorageCapacity, metadata: {name: %s, namespace: $}, storageClassName: $-csi,
			nodeTopology: {matchLabels: {%s: %[1]s}}, capacity: %[3]s}`, node, hostKey, g.oneOf("1Gi", "9Gi", "9Gi"))
		claim := addBound(g.oneOf("ReadWriteMany", "ReadWriteOncePod"), "")
		p := g.draft()
		p.spec = commas(g.priority(), mounting(claim))
		g.addOldPod(p, node)
		inUse = append(inUse, claim)
	}
	g.addClaim("unbound", 2, oneWriter, "storageClassName: $-csi")
	zone := g.sometimes(2, zoneKey+": $-a", "failure-domain.beta.kubernetes.io/zone: $-b")
	claims := []string{g.oneOf(inUse...), "unbound", addBound("ReadWriteOnce", zone)}
	g.Shuffle(len(claims), func(i, j int) { claims[i], claims[j] = claims[j], claims[i] })
	p := g.draft()
	p.spec = commas(g.priority(), mounting(claims[:1+g.IntN(2)]...))
	g.addNewPod(p)
}
