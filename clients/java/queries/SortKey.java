package quokka;

/** A sort key of a query, such as {@code PRICE.descending()}. */
public final class SortKey {
  /** The best matches of {@link Query#search} first. */
  public static final SortKey RANK = new SortKey("-$score");

  final String text;

  SortKey(String text) {
    this.text = text;
  }
}
