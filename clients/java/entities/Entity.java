package quokka;

import java.time.Instant;

/**
 * An entity at one version.
 *
 * @param <S> the type of its state
 * @param id its id, without the type
 * @param version for {@link CommandOption#ifVersion}
 * @param state its document
 * @param committedAt when that version was committed
 */
public record Entity<S>(String id, long version, S state, Instant committedAt) {
  static <S> Codec<Entity<S>> codec(Codec<S> state) {
    return Codec.object(
        in ->
            new Entity<>(
                in.required("entity_id", Codec.STRING),
                in.required("version", Codec.LONG),
                in.required("state", state),
                in.required("committed_at", Codec.INSTANT)));
  }
}
