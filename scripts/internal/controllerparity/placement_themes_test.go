package controllerparity

// Each theme fills a case. Those with volumes are in placement_volumes_test.go.

func (g *placementGenerator) filters() {
	g.add(`{kind: Namespace, metadata: {name: $-other, labels: {case: $}}}`)
	const cordoned = "unschedulable: true, taints: [{key: node.kubernetes.io/unschedulable, effect: NoSchedule}]"
	g.addNodes(func(n *draftNode) {
		n.spec = g.oneOf("", "", "", g.taints("NoSchedule", "NoExecute"), g.sometimes(2, cordoned))
		n.size = g.oneOf(n.size, n.size, g.nodeSize(), "cpu: 4, memory: 8Gi, pods: 2")
		n.size = commas(n.size, g.sometimes(2, "example.com/gpu: 1"), g.sometimes(2, "ephemeral-storage: 10Gi"))
	})
	g.addOldPods(8, func(p *draftPod) {
		p.namespace = g.oneOf("$", "$", "$", "$-other")
		p.requests = g.requests()
		p.container = g.sometimes(3, g.hostPort())
		p.spec = g.sometimes(6, g.initContainer())
		p.refusal = g.sometimes(6, requiredTerms+": "+g.some(g.podTerm))
		if p.status = g.sometimes(10, "phase: Succeeded"); p.status == "" {
			p.labels = commas(p.labels, g.sometimes(8, "terminating: now"))
		}
	})
	g.addNewPods(func(p *draftPod) {
		p.requests = g.oneOf(g.requests(), g.requests(), "cpu: 3", "memory: 7Gi")
		p.tolerations = g.toleration()
		p.selector = g.sometimes(10, "disk: ssd")
		p.container = g.sometimes(4, g.hostPort())
		p.spec = commas(g.sometimes(6, g.initContainer()), g.sometimes(3, g.spreads("DoNotSchedule")))
		p.nodeAffinity = g.sometimes(5, requiredTerms+": {nodeSelectorTerms: "+g.some(g.nodeTerm)+"}")
		p.attraction = g.sometimes(3, requiredTerms+": "+g.some(g.podTerm))
		p.refusal = g.sometimes(4, requiredTerms+": "+g.some(g.podTerm))
	})
}

// preferenceRecipe says how nodes and pods get one preference. Any field may be nil.
type preferenceRecipe struct {
	prepare        func()
	node           func(*draftNode)
	oldPod, newPod func(*draftPod)
}

func (g *placementGenerator) preferenceRecipes() []preferenceRecipe {
	request := func(p *draftPod) {
		p.requests = g.requests()
		p.sidecar = g.sometimes(4, "{name: sidecar, image: sidecar}")
	}
	preferred := func() string { return g.weighted("podAffinityTerm", g.podTerm) }
	return []preferenceRecipe{
		{oldPod: request, newPod: request},
		{node: func(n *draftNode) { n.size = g.nodeSize() }, oldPod: request, newPod: request},
		{
			node:   func(n *draftNode) { n.spec = g.taints("PreferNoSchedule") },
			newPod: func(p *draftPod) { p.tolerations = g.toleration() },
		},
		{node: g.withImage},
		{newPod: func(p *draftPod) { p.nodeAffinity = g.weighted("preference", g.nodeTerm) }},
		{newPod: func(p *draftPod) { p.attraction, p.refusal = g.oneOf(preferred(), ""), g.oneOf(preferred(), "") }},
		{oldPod: func(p *draftPod) {
			p.attraction = g.sometimes(2, preferred(), requiredTerms+": ["+g.podTerm()+"]")
			p.refusal = g.sometimes(4, preferred())
		}},
		{newPod: func(p *draftPod) {
			p.spec = g.spreads("ScheduleAnyway")
			p.refusal = g.sometimes(4, requiredTerms+": ["+g.podTerm()+"]")
		}},
		{prepare: func() {
			g.addService("web", "app: web")
			g.addService("other", g.oneOf("app: db", "rev: r1"))
		}},
	}
}

func (g *placementGenerator) withImage(n *draftNode) {
	n.status = g.sometimes(2, `images: [{names: ["example.com/$:1"], sizeBytes: `+g.imageSize+"}]")
}

func (g *placementGenerator) onePreference() {
	var owner string
	own := func(p *draftPod) { p.labels, p.metadata = "app: own", owner }
	siblings := preferenceRecipe{
		prepare: func() { owner = g.addOwner() },
		node:    func(n *draftNode) { n.zone = "" }, // the spread over zones would be a second preference
		oldPod:  own, newPod: own,
	}
	recipes := append(g.preferenceRecipes(), siblings)
	g.prefer(recipes[g.IntN(len(recipes))])
}

func (g *placementGenerator) mixedPreferences() {
	recipes := g.preferenceRecipes()
	g.Shuffle(len(recipes), func(i, j int) { recipes[i], recipes[j] = recipes[j], recipes[i] })
	g.prefer(recipes[:2+g.IntN(3)]...)
}

func (g *placementGenerator) prefer(recipes ...preferenceRecipe) {
	var nodes []func(*draftNode)
	var oldPods, newPods []func(*draftPod)
	for _, r := range recipes {
		if r.prepare != nil {
			r.prepare()
		}
		nodes = append(nodes, r.node)
		oldPods = append(oldPods, r.oldPod)
		newPods = append(newPods, r.newPod)
	}
	g.addNodes(allChanges(nodes))
	g.addOldPods(10, allChanges(oldPods))
	g.addNewPods(allChanges(newPods))
}

func allChanges[T any](changes []func(T)) func(T) {
	return func(draft T) {
		for _, change := range changes {
			if change != nil {
				change(draft)
			}
		}
	}
}

// addPriorities adds classes whose names sort as their values.
func (g *placementGenerator) addPriorities() {
	for value := 1; value <= 3; value++ {
		g.add(`{kind: PriorityClass, metadata: {name: $-p%d}, value: %[1]d}`, value)
	}
}

func (g *placementGenerator) priority() string {
	return g.oneOf("", "priorityClassName: $-p1", "priorityClassName: $-p2", "priorityClassName: $-p3")
}

// preemption fills the nodes, so that the new pod rarely fits.
func (g *placementGenerator) preemption() {
	g.addPriorities()
	g.add(`{kind: PriorityClass, metadata: {name: $-never}, value: 9, preemptionPolicy: Never}`)
	g.addNodes(func(n *draftNode) { n.spec = g.sometimes(4, g.taints("NoSchedule")) })
	for _, node := range g.nodes {
		for range 3 {
			p := g.draft()
			p.requests = g.oneOf("cpu: 1", "cpu: 1300m", "cpu: 1, memory: 2Gi")
			p.spec = g.priority()
			p.container = g.sometimes(4, g.hostPort())
			p.refusal = g.sometimes(12, requiredTerms+": ["+g.podTerm()+"]")
			p.status = `phase: Running, conditions: [{type: Ready, status: "True"}]`
			g.addOldPod(p, node)
		}
	}
	for _, app := range []string{"web", "db"}[:g.IntN(3)] {
		g.add(`{kind: PodDisruptionBudget, metadata: {name: %s, namespace: $},
			spec: {selector: {matchLabels: {app: %[1]s}}, minAvailable: %d}}`, app, 2+g.IntN(6))
	}
	p := g.draft()
	p.requests = g.oneOf("cpu: 1", "cpu: 2", "cpu: 3", "cpu: 1100m, memory: 7Gi")
	p.spec = "priorityClassName: " + g.oneOf("$-p1", "$-p2", "$-p2", "$-p3", "$-p3", "$-p3", "$-never")
	p.spec = commas(p.spec, g.sometimes(4, g.spreads("DoNotSchedule")))
	p.container = g.sometimes(3, g.hostPort())
	p.attraction = g.sometimes(5, requiredTerms+": ["+g.podTerm()+"]")
	p.refusal = g.sometimes(4, requiredTerms+": ["+g.podTerm()+"]")
	g.addNewPod(p)
}

// batchOfPods has equal pods with at most one rule, so the number that stay Pending depends on no choice.
func (g *placementGenerator) batchOfPods() {
	g.batch = true
	areEqual, haveZones, haveImages := g.IntN(3) > 0, g.IntN(3) == 0, g.IntN(5) == 0
	g.addNodes(func(n *draftNode) {
		if !areEqual {
			n.size = g.nodeSize()
		}
		if !haveZones {
			n.zone = ""
		}
		if haveImages {
			g.withImage(n)
		}
	})
	g.addOldPods(4, func(p *draftPod) { p.requests = g.requests() })
	p := &draftPod{namespace: "$", labels: "app: own", requests: g.oneOf("", g.requests())}
	switch g.IntN(4) {
	case 0:
		p.metadata = g.addOwner()
	case 1:
		g.addService("own", "app: own")
	}
	siblings := "labelSelector: {matchLabels: {app: own}}, topologyKey: " + g.oneOf(hostKey, hostKey, rackKey)
	switch g.IntN(10) {
	case 0:
		p.container = g.hostPort()
	case 1:
		p.refusal = requiredTerms + ": [{" + siblings + "}]"
	case 2:
		p.refusal = preferredTerms + ": [{weight: 100, podAffinityTerm: {" + siblings + "}}]"
	case 3, 4:
		when := g.oneOf("DoNotSchedule", "ScheduleAnyway")
		p.spec = "topologySpreadConstraints: [{maxSkew: 1, whenUnsatisfiable: " + when + ", " + siblings + "}]"
	}
	for range 6 + g.IntN(19) {
		g.addNewPod(p)
	}
}
