package quokka;

import java.util.List;

/**
 * A page of the change feed.
 *
 * @param events in the order of their versions for each entity
 * @param next the token for {@link Feed#since}. Store it together with the results of the events
 */
public record FeedPage(List<FeedEvent> events, String next) {
  static final Codec<FeedPage> CODEC =
      Codec.object(
          in ->
              new FeedPage(
                  in.required("events", FeedEvent.CODEC.list()),
                  in.required("next_batch", Codec.STRING)));
}
