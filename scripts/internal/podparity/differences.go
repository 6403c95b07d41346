package podparity

// Difference is a deliberate difference from a Kubernetes node. The manual prints What and Why.
type Difference struct {
	What, Why string
	// Facts are regular expressions for the whole of "FACT [CONTEXT]: KUBERNETES | SHEPHERD". There are none
	// if the test cannot see the difference.
	Facts []string
}

// in matches a context that has one of the words, and what follows it.
func in(words string) string { return ` \[(?:.* )?(?:` + words + `)(?: .*)?\]: ` }

// anywhere matches any context.
const anywhere = ` \[.*\]: `

// Differences are all that are known.
var Differences = []Difference{
	{
		What: "A container has a default seccomp profile, a PID limit, other limits of open files and core dumps, and its files under `/etc` in memory.",
		Why:  "See [Containers](#containers).",
		Facts: []string{
			`Seccomp` + in(`no-seccomp-profile`) + `0 \| 2`,
			`cgroup pids.max` + anywhere + `max \| \d+|rlimit (4|7)` + anywhere + `.*`,
			`(filesystem|flags|size|noswap) \S+` + in(`node-file`) + `(disk \| tmpfs|none \| (nosuid,nodev,noexec|\d+|false))`,
		},
	}, {
		What: "The group in an image's `USER name:group` applies, unless the pod sets `runAsUser` or `runAsGroup`. Kubernetes drops it.",
		Why:  "The image's files and existing volumes may depend on that group, as under Docker.",
		Facts: []string{
			`(Gid|Groups)` + in(`group-of-image`) + `.*`,
			`\w+ /(srv/data|opt/app)\S*` + in(`group-of-image`) + `(none \| .*|.* \| (none|permission denied))`,
			`content \S+` + in(`group-of-image`) + `(permission denied \| .*|.* \| permission denied)`,
			`file \S+` + in(`beside-group-of-image`) + `(. \d+ 1000:(1000|100|0) \| . \d+ 1000:(50|1000|0)|. \d+ 65532:0 \| . \d+ 65532:65532)`,
		},
	}, {
		What: "A user keeps its membership in a group with its own name, as in Alpine's `/etc/group`, if its primary group is another one.",
		Why:  "The API says that the image's memberships apply, and existing volumes may depend on them.",
		Facts: []string{
			`Groups` + in(`member-of-own-name`) + `.*`,
			`\w+ /srv/data\S*` + in(`member-of-own-name`) + `(none|permission denied) \| .*`,
		},
	}, {
		What:  "In a variable, each byte of a Secret that is not UTF-8 becomes U+FFFD, as under runc. The kubelet 1.34.3 does not start such a container.",
		Why:   "A password must keep the value with which its database was set up. For binary data, mount the Secret as a volume.",
		Facts: []string{`start` + in(`binary-variable`) + `CreateContainerError \| none`},
	}, {
		What:  "A comment in `/etc/passwd` is skipped. runc 1.1 takes it for root, without a home.",
		Why:   "The C library skips it too.",
		Facts: []string{`env HOME` + in(`comment-in-passwd`) + ` \| /root`},
	}, {
		What:  "A capability may have the prefix `CAP_`. Kubernetes ignores such a name.",
		Why:   "The intent is clear, and a capability that is dropped must not stay.",
		Facts: []string{`Cap(Bnd|Eff|Prm)` + in(`prefixed-cap`) + `.*`},
	}, {
		What:  "A namespaced sysctl needs no entry in a list of allowed unsafe ones.",
		Why:   "It changes only the pod's own namespaces. Pod Security admission can forbid it.",
		Facts: []string{`start` + anywhere + `SysctlForbidden \| none`},
	}, {
		What:  "Device nodes in an image are left out, with the directories that only their paths imply.",
		Why:   "An image must not reach the node's devices.",
		Facts: []string{`(file|writable) /srv(/null)?` + anywhere + `.* \| none`},
	}, {
		What: "An image's `VOLUME` is a writable directory of the container's root, and no mount of its own. It never hides a part of the pod's volume.",
		Why:  "Nothing is copied, and data that the pod expects on its volume is not lost with the container.",
		Facts: []string{
			`(mount|filesystem) \S+` + in(`image-volume root`) + `(rw|disk) \| none`,
			`(file|writable) \S+/db` + in(`beside-nested-volume`) + `(d 2?755 0:\d+|true) \| none`,
			`(file|writable) \S+/db/files` + in(`beside-nested-volume`) + `none \| (d 755 0:0|true)`,
			`start` + in(`beside-nested-volume`) + `StartError 128 \| none`,
		},
	}, {
		What:  "Of a `workingDir` such as `/tmp/../etc`, only the directory that it leads to is created.",
		Why:   "The program starts in the same directory.",
		Facts: []string{`(file|writable) /tmp` + in(`dots-in-workdir`) + `(d 755 0:0|true) \| none`},
	}, {
		What:  "The container's root is a private mount, not a slave.",
		Why:   "The node mounts nothing below it.",
		Facts: []string{`propagation /` + anywhere + `master \| none`},
	}, {
		What: "ConfigMap, Secret, projected and downward API volumes share 64 MiB of memory per pod, with `noswap`, `nosuid` and `nodev`.",
		Why:  "None of their data reaches a disk, and one pod cannot fill the node's memory with them.",
		Facts: []string{
			`(filesystem|flags|size|noswap) \S+` + in(`objects(-subpath)? root`) + `(disk \| tmpfs|none \| nosuid,nodev|.* \| 67108864|none \| true)`,
		},
	}, {
		What:  "The root of those volumes has the mode 755, not 777 or 1777. With `fsGroup` it has the group and the setgid bit, as in Kubernetes.",
		Why:   "It is read-only anyway, and programs such as sshd distrust a world-writable directory.",
		Facts: []string{`file \S+` + in(`objects(-subpath)? root`) + `(d 1?777 0:0 \| d 755 0:0|d [23]777 0:\d+ \| d 2755 0:\d+)`},
	}, {
		What:  "In those volumes, a missing `subPath` is an empty directory that only its own mount shows, and a mount point appears when its container starts.",
		Why:   "A key that is added later is not hidden.",
		Facts: []string{`file \S+` + in(`objects`) + `d [123]?7(55|77) 0:\d+ \| none`},
	}, {
		What:  "A file can be mounted inside those volumes.",
		Why:   "Kubernetes accepts such a pod, and then cannot start it.",
		Facts: []string{`start` + in(`file-in-objects`) + `StartError 128 \| none`},
	}, {
		What: "Where runc fails to mount a `subPath` at a container's first start, and succeeds at the second, Shepherd needs one start.",
		Why:  "The failure is no part of the pod's meaning.",
		Facts: []string{
			`status.lastState.terminated.\w+` + in(`started-at-second-try`) + `.* \| none`,
			`status.restartCount` + in(`started-at-second-try`) + `1 \| 0`,
		},
	}, {
		What:  "A missing `hostPath` without a type is created before its `subPath` is resolved.",
		Why:   "Kubernetes accepts such a pod, and then cannot start it.",
		Facts: []string{`start` + in(`subpath-of-new-path`) + `CreateContainerConfigError \| .*`},
	}, {
		What:  "With `hostIPC`, `/dev/shm` is `noexec`, whatever it is on the node.",
		Why:   "So is that of every other pod.",
		Facts: []string{`flags /dev/shm` + anywhere + `nosuid,nodev \| nosuid,nodev,noexec`},
	}, {
		What:  "The downward API shows no annotations `kubernetes.io/config.seen` and `kubernetes.io/config.source`.",
		Why:   "They are the kubelet's own notes, and the pod in the API lacks them.",
		Facts: []string{`content \S+` + in(`objects`) + `kubernetes.io/config.seen=.*`},
	}, {
		What:  "The default token is valid for an hour, not for a year.",
		Why:   "A leaked token should expire. Current clients read the file again.",
		Facts: []string{`content \S+/token` + in(`objects`) + `token .* valid for 31536000 s \| token .* valid for 3600 s`},
	}, {
		What: "An `emptyDir` in memory is `nosuid` and `nodev`. Without a `sizeLimit` or a memory limit it holds half of the node's memory, not all that is allocatable.",
		Why:  "One volume should not take the memory of all pods. Set `sizeLimit` for more.",
		Facts: []string{
			`flags \S+` + in(`memory(-subpath)? root`) + `none \| nosuid,nodev`,
			`size \S+` + in(`memory(-subpath)? root`) + `<allocatable> \| <half of the memory>`,
		},
	}, {
		What:  "A `subPathExpr` is refused if a variable in it stands for `.` or `/`.",
		Why:   "The container would get the whole volume, and not its own directory.",
		Facts: []string{`start` + in(`subpath-of-dot`) + `none \| CreateContainerConfigError`},
	}, {
		What: "Some local and replicated volumes [default to `fsGroupChangePolicy: OnRootMismatch`](pods.md#fsgroup).",
		Why:  "An upgrade must not change the modes of a database's files.",
	}, {
		What: "`OnRootMismatch` compares only the group and the setgid bit of the root.",
		Why:  "A database that restricts its own directory keeps its modes.",
	}, {
		What: "A file that `fsGroup` changes loses its setuid and setgid bits.",
		Why:  "The group can now write to it.",
	}, {
		What: "An unmounted claim, `nfs` or `csi` volume is set up too, and the pod waits for it.",
		Why:  "An ephemeral container can mount it later.",
	}, {
		What:  "An unknown user, and a program that the kernel refuses to execute, end the container with StartError and the cause. Kubernetes shows CreateContainerError, or the exit code 1.",
		Why:   "Both show only during the start, and neither is the program's own exit.",
		Facts: []string{`start` + anywhere + `CreateContainerError \| StartError 128`, `start` + anywhere + `Error 1 \| StartError 128`},
	}, {
		What:  "The message of a StartError names the step that has failed, in other words than runc's.",
		Why:   "It is for people. The reason and the exit code are the same.",
		Facts: []string{`status.state.terminated.message` + anywhere + `failed to create containerd task: .* \| start container .*`},
	}, {
		What: "A container's status has the `image` as the pod names it, and its `user`. It has the `signal` that killed it. The statuses are in the order of the spec, not of their names.",
		Why:  "The API allows each of these, and programs written for earlier releases may depend on them.",
		Facts: []string{
			`status.image` + anywhere + `docker.io/library/\S+ \| \S+`,
			`status.user` + anywhere + `none \| .*`,
			`status.(state|lastState).terminated.signal` + anywhere + `none \| 9`,
			`status order` + anywhere + `.*`,
		},
	}, {
		What: "The status keeps what the kubelet may lose or omit: a container's `lastState`, the resources of one that has not started, its reason to wait, and the IP of a pod that waits for a volume.",
		Why:  "The agent knows them, and does not depend on containers that a runtime has collected.",
		Facts: []string{
			`status.(lastState.terminated|allocatedResources|resources)\.\S+` + anywhere + `none \| .*`,
			`status.state.waiting.(reason|message)` + anywhere + `((ContainerCreating|PodInitializing) \| CreateContainerConfigError|none \| container configuration.*)`,
			`status.podIPs? \[\]: none \| .*10\.42\..*`,
		},
	}, {
		What:  "A readiness gate may name `PodScheduled`. The kubelet never finds that condition.",
		Why:   "The pod has it.",
		Facts: []string{`condition Ready` + anywhere + `.*"PodScheduled\\" does not exist.* \| False ReadinessGatesNotReady .*`},
	}, {
		What:  "The status lists `volumeMounts` only for a container with an image volume or `recursiveReadOnly`. A read-only mount shows there as recursive.",
		Why:   "The list would repeat the spec in each status that the servers store.",
		Facts: []string{`status.volumeMounts` + anywhere + `.* \| (none|.*Enabled.*)`},
	}, {
		What:  "A log keeps the carriage return at the end of a line, as from a terminal.",
		Why:   "It has the bytes that the container wrote.",
		Facts: []string{`log` + anywhere + `.* \| .*\\r\\n`},
	}, {
		What:  "An HTTP hook sends `Connection: close`, and no `Accept-Encoding`.",
		Why:   "It is sent like a probe: the connection is not used again, and the body is discarded.",
		Facts: []string{`header Accept-Encoding` + anywhere + `gzip \| none`, `header Connection` + anywhere + `none \| close`},
	}, {
		What: "An HTTP hook reaches a pod on the host's network. The kubelet finds no address for it.",
		Why:  "The pod has asked for the hook.",
		Facts: []string{
			`(request|header \S+)` + in(`host-network`) + `none \| .*`,
			`is stopped after` + in(`host-network`) + `.* \| preStop.*`,
		},
	}, {
		What: "An HTTPS lifecycle hook is not repeated with HTTP.",
		Why:  "A fallback must not be weaker than what was asked for.",
	}, {
		What:  "An exec without input reads from `/dev/null`, not from an empty pipe.",
		Why:   "That is what the container's first process gets, and both end at once.",
		Facts: []string{`stdin` + anywhere + `(pipe|none) \| (/dev/null|none)`},
	}, {
		What: "Exec and attach over SPDY need `v4.channel.k8s.io`. The WebSocket subprotocols with `base64` are refused.",
		Why:  "Current client libraries use neither older versions nor base64.",
	}, {
		What: "Exec and attach fail if the client sends input without `stdin=true`, or does not open a stream within 30 s.",
		Why:  "Lost input, or a command that never ran, must not look like success.",
	}, {
		What:  "A DNS response for a Service has the name in the case of the query.",
		Why:   "Resolvers that randomize the case reject any other.",
		Facts: []string{`dns A DB.Parity\S+` + anywhere + `.*"db.parity.* \| .*"DB.Parity.*`},
	}, {
		What:  "In a Service with a cluster IP, only an endpoint with a hostname has a PTR record.",
		Why:   "A pod that looks up its own address would get one name for each of its Services, and could take any for its own.",
		Facts: []string{`dns PTR 32.2.0.192.in-addr.arpa.` + anywhere + `RCodeSuccess .* \| RCodeNameError .*`},
	}, {
		What: "The cluster's DNS records have a TTL of 5 s, not 30 s.",
		Why:  "Clients forget the addresses of deleted pods sooner.",
	}, {
		What: "A token Secret whose ServiceAccount is missing is not deleted. It gets its token when the account is created.",
		Why:  "The order of a manifest should not matter.",
	},
}
