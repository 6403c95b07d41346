import io.fabric8.kubernetes.api.model.ConfigMap;
import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.informers.ResourceEventHandler;

/** Follows ConfigMaps with an informer of fabric8, which watches over a WebSocket. See TestInformers. */
public class Informer implements ResourceEventHandler<ConfigMap> {
  public void onAdd(ConfigMap map) {
    System.out.println("set " + map.getMetadata().getName() + " " + map.getData().get("v"));
  }

  public void onUpdate(ConfigMap old, ConfigMap map) {
    onAdd(map);
  }

  public void onDelete(ConfigMap map, boolean stateUnknown) {
    System.out.println("delete " + map.getMetadata().getName());
  }

  public static void main(String[] args) throws InterruptedException {
    KubernetesClient client = new KubernetesClientBuilder().build();
    client.configMaps().inNamespace("default").withLabel("followed").inform(new Informer());
    Thread.currentThread().join();
  }
}
