package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** The entities that {@link QuokkaClient#read} has read. */
public final class ReadResult {
  private static final int ENTITIES_MAX = 1000;

  private final Map<String, JsonNode> entries = new HashMap<>();

  private ReadResult() {}

  static ReadResult read(Transport transport, Collection<? extends EntityRef<?>> entities) {
    ReadResult result = new ReadResult();
    List<String> names = entities.stream().map(Object::toString).distinct().toList();
    // A response ends early if it is large.
    for (int next = 0; next < names.size(); ) {
      List<String> part = names.subList(next, Math.min(names.size(), next + ENTITIES_MAX));
      Request request = Request.post("/v1/reads", Json.of(Map.of("entities", part)));
      JsonNode page = transport.read(request, json -> isPage(json.path("entities"), part.size()));
      for (JsonNode entry : page.get("entities")) {
        result.entries.put(names.get(next++), entry);
      }
    }
    return result;
  }

  private static boolean isPage(JsonNode entries, int requested) {
    return entries.isArray() && !entries.isEmpty() && entries.size() <= requested;
  }

  /** One of the requested entities. The result is empty if it does not exist or was erased. */
  public <S> Optional<Entity<S>> get(EntityRef<S> entity) {
    JsonNode entry = entries.get(entity.toString());
    if (entry == null) {
      throw new IllegalArgumentException(entity + " was not requested");
    }
    return List.of("entity-not-found", "erased").contains(entry.path("code").asText())
        ? Optional.empty()
        : Optional.of(Entity.codec(entity.state).decode(entry));
  }
}
