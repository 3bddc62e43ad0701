package quokka;

/** A sort key of a query, such as {@code PRICE.descending()}. */
public final class Order {
  /** The best matches of {@link Query#search} first. */
  public static final Order RANK = new Order("-$score");

  final String text;

  Order(String text) {
    this.text = text;
  }
}
