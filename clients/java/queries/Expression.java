package quokka;

/**
 * A value that a query can sort by, and that a {@link Group} can have: a field, a period or an
 * aggregate.
 *
 * @param <T> the type of the value
 */
public sealed class Expression<T> permits Field {
  /** The number of rows in a group. */
  public static final Expression<Long> COUNT = new Expression<>("count", "", Codec.LONG);

  /** The parameter that requests it, such as "by" or "sum". */
  final String parameter;

  final String name;
  final Codec<T> codec;

  Expression(String parameter, String name, Codec<T> codec) {
    this.parameter = parameter;
    this.name = name;
    this.codec = codec;
  }

  /** Sorts by it, smallest first. */
  public final SortKey ascending() {
    return new SortKey(toString());
  }

  /** Sorts by it, largest first. */
  public final SortKey descending() {
    return new SortKey("-" + this);
  }

  final boolean isAggregate() {
    return !parameter.equals("by");
  }

  /** Its name in a query's order, such as "sum.price". */
  @Override
  public final String toString() {
    return !isAggregate() ? name : name.isEmpty() ? parameter : parameter + "." + name;
  }
}
