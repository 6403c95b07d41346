// Uses the API as programs in JavaScript do: applies on the server, watches, and runs a
// command in a pod. The arguments are a kubeconfig and the pod.
const k8s = require("@kubernetes/client-node");
const { Writable } = require("node:stream");

const [kubeconfig, pod] = process.argv.slice(2);
const namespace = "default";
const config = new k8s.KubeConfig();
config.loadFromFile(kubeconfig);
const core = config.makeApiClient(k8s.CoreV1Api);

async function apply(name, data) {
  const body = { apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data };
  const how = k8s.setHeaderOptions("Content-Type", k8s.PatchStrategy.ServerSideApply);
  return core.patchNamespacedConfigMap({ name, namespace, body, fieldManager: "javascript" }, how);
}

// awaitChange ends when the watch tells of the value. It calls begun when the watch has sent another value.
function awaitChange(name, value, begun) {
  return new Promise((resolve, reject) => {
    const path = `/api/v1/namespaces/${namespace}/configmaps`;
    const seen = (type, object) => {
      if (object.metadata?.name !== name) return;
      if (object.data.a === value) resolve(type);
      else begun();
    };
    new k8s.Watch(config).watch(path, {}, seen, reject).catch(reject);
  });
}

function exec(command) {
  return new Promise((resolve, reject) => {
    let text = "";
    const out = new Writable({ write: (chunk, _, next) => next(void (text += chunk)) });
    new k8s.Exec(config)
      .exec(namespace, pod, "tools", command, out, null, null, false, (status) => resolve(`${status.status} ${text}`))
      .catch(reject);
  });
}

async function main() {
  await apply("javascript", { a: "1", b: "1" });
  let change;
  await new Promise((begun, reject) => {
    change = awaitChange("javascript", "2", begun); // an earlier write would be part of the initial state
    change.catch(reject);
  });
  const applied = await apply("javascript", { a: "2" });
  console.log("applied", JSON.stringify(applied.data), await change);
  console.log("exec", await exec(["/tools", "exit", "0"]));
  console.log("exec", await exec(["/tools", "exit", "3"]));
  await core.deleteNamespacedConfigMap({ name: "javascript", namespace });
  process.exit(0); // the watch would go on
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
