package quokka;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;
import java.util.Objects;

/**
 * A command that an entity has recorded. To decode its JSON, use {@code fromJson} of a generated
 * record. A missing value is a JSON null.
 *
 * @param state is null in JSON if the entity was deleted
 * @param shape the schema version that the state was written with
 * @param tasks the options of each timer and call that was scheduled, and null for each cancelled
 * @param bundle null unless the command was part of a bundle
 * @param erased whether the entity was erased. The state, request and response are then null
 */
public record FeedEvent(
    String entityType,
    String entityId,
    long version,
    String command,
    String commandId,
    JsonNode request,
    JsonNode response,
    boolean rejected,
    JsonNode state,
    long shape,
    Instant committedAt,
    JsonNode caller,
    JsonNode tasks,
    Bundle bundle,
    boolean erased) {

  /** The event's zero-based position in its bundle. */
  public record Bundle(String id, long size, long index) {
    static final Codec<Bundle> CODEC =
        Codec.object(
            in ->
                new Bundle(
                    in.required("id", Codec.STRING),
                    in.required("size", Codec.LONG),
                    in.required("index", Codec.LONG)));
  }

  static final Codec<FeedEvent> CODEC =
      Codec.object(
          in ->
              new FeedEvent(
                  in.required("entity_type", Codec.STRING),
                  in.required("entity_id", Codec.STRING),
                  in.required("version", Codec.LONG),
                  in.required("command", Codec.STRING),
                  in.required("command_id", Codec.STRING.orNull()),
                  in.required("request", Codec.JSON),
                  in.required("response", Codec.JSON),
                  Boolean.TRUE.equals(in.optional("rejected", Codec.BOOLEAN)),
                  in.required("state", Codec.JSON),
                  Objects.requireNonNullElse(in.optional("shape", Codec.LONG), 0L),
                  in.required("committed_at", Codec.INSTANT),
                  in.required("caller", Codec.JSON),
                  in.required("tasks", Codec.JSON),
                  in.required("bundle", Bundle.CODEC.orNull()),
                  Boolean.TRUE.equals(in.optional("erased", Codec.BOOLEAN))));
}
