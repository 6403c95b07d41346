// Follows ConfigMaps with an informer of Kubernetes' library for JavaScript. See TestInformers.
const k8s = require("@kubernetes/client-node");

const config = new k8s.KubeConfig();
config.loadFromDefault();
const core = config.makeApiClient(k8s.CoreV1Api);
const list = () => core.listNamespacedConfigMap({ namespace: "default", labelSelector: "followed" });
const informer = k8s.makeInformer(config, "/api/v1/namespaces/default/configmaps", list, "followed");

informer.on("add", (map) => console.log("set", map.metadata.name, map.data.v));
informer.on("update", (map) => console.log("set", map.metadata.name, map.data.v));
informer.on("delete", (map) => console.log("delete", map.metadata.name));
informer.on("error", (error) => {
  console.log("again after", error.message);
  setTimeout(() => informer.start(), 500);
});
informer.start();
