-- Tables with values that an export is likely to damage. It runs on MySQL and on MariaDB.
SET NAMES utf8mb4;
SET sql_mode = '', time_zone = '+02:00', group_concat_max_len = 1000000;

CREATE TABLE byte (n INT PRIMARY KEY);
INSERT INTO byte WITH RECURSIVE b (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM b WHERE n < 255)
SELECT n FROM b;
SET @bytes = (SELECT UNHEX(GROUP_CONCAT(LPAD(HEX(n), 2, '0') ORDER BY n SEPARATOR '')) FROM byte);
DROP TABLE byte;

-- The table that the guide shows.
CREATE TABLE invoice (
  id BIGINT UNSIGNED PRIMARY KEY, total DECIMAL(10, 2) NOT NULL, issued DATETIME(6), scan BLOB
);
INSERT INTO invoice VALUES
  (7, 19.90, '2027-01-05 10:00:00.000001', NULL),
  (8, -0.10, '2027-03-28 02:30:00', ''),
  (9007199254740993, 0, '0000-00-00 00:00:00', @bytes),
  (18446744073709551615, 100, NULL, REPEAT(@bytes, 200));

CREATE TABLE numbers (
  id INT PRIMARY KEY, wide DECIMAL(30, 10), whole DECIMAL(65, 0), padded DECIMAL(6, 2) ZEROFILL,
  big BIGINT, huge BIGINT UNSIGNED, tiny TINYINT, code INT(6) ZEROFILL, bits BIT(64), flag BIT(1),
  single FLOAT, twice DOUBLE, born YEAR
);
INSERT INTO numbers VALUES
  (-1, -99999999999999999999.9999999999, REPEAT('9', 60), 1.5, -9223372036854775808,
    18446744073709551615, -128, 42, 18446744073709551615, 1, 16777215, 1.7976931348623157e308,
    2155),
  (0, 0.0000000001, -1, 0, 9223372036854775807, 9223372036854775808, 127, 4294967295, 0, 0, 0.1,
    5e-324, 0),
  (1, 12345678901234567890.1000000000, 0, 9999.99, -9007199254740993, 9007199254740993, 0, 0, 5, 0,
    -1e-30, 1.2345678901234567e19, 1901);
INSERT INTO numbers (id) VALUES (2);

-- Doubles that need all their digits.
CREATE TABLE reading (id INT PRIMARY KEY, level DOUBLE NOT NULL);
INSERT INTO reading WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 600)
SELECT n, SIN(n) * POW(10, n % 60 - 30) FROM r;

CREATE TABLE times (
  id INT PRIMARY KEY, wall DATETIME, instant TIMESTAMP(6) NULL, day DATE NOT NULL, span TIME(3)
);
INSERT INTO times VALUES
  (1, '9999-12-31 23:59:59', '2027-01-05 12:00:00.5', '2027-00-15', '-838:59:58.999'),
  (2, '1000-01-01 00:00:00', '0000-00-00 00:00:00', '0000-00-00', '00:00:00'),
  (3, NULL, NULL, '2027-01-05', NULL);

-- Some columns have names that mean something to quokka, to SQL or to the shell.
CREATE TABLE texts (
  entity_id INT PRIMARY KEY, command_id VARCHAR(4), `key` TEXT, `old name` TEXT CHARSET latin1,
  `größe.$HOME*` ENUM('', 'a b', 'é'), tags SET('x', 'y'), doc JSON, place POINT
) CHARSET utf8mb4;
INSERT INTO texts VALUES
  (1, '😀😀😀😀', 'a "b" \'c\' \\ \\n \t\n\r\0\Z 😀 é \\u0041 ',
    CONVERT(@bytes USING latin1), 'é', 'x,y', '{"n": 12345678901234567890, "s": "\\""}',
    ST_GeomFromText('POINT(1 2)')),
  (2, '', '', '', '', '', 'null', NULL),
  (3, 'null', 'NULL', '\\N', NULL, NULL, '"text"', NULL),
  (4, NULL, CONVERT(CONVERT(@bytes USING latin1) USING utf8mb4), 'Zoë', NULL, NULL, NULL, NULL),
  (5, NULL, NULL, NULL, NULL, NULL, NULL, NULL);

-- The key has a different order than the columns.
CREATE TABLE OrderLine (
  item VARCHAR(80), shop VARCHAR(80), note VARCHAR(9) NOT NULL, PRIMARY KEY (shop, item)
) CHARSET utf8mb4 COLLATE utf8mb4_bin;
INSERT INTO OrderLine (shop, item, note) VALUES
  ('a', 'b', 'lower'), ('A', 'b', 'upper'), ('a', 'b_c', 'last'), ('a_b', 'c', 'first'),
  ('a-b', 'c', 'dash'), ('a,b', 'c', 'comma'), ('a', 'b,c', 'comma'), ('', 'a', 'empty'),
  ('a', '', 'empty'), ('', '', 'empty'), ('a', 'b\n', 'newline'), (' a', 'b', 'space'),
  ('a/b', '😀', 'emoji'), ('a/b', '😁', 'emoji'), ('a', _utf8mb4 x'E284AA', 'kelvin'),
  ('a', REPEAT('x', 62), 'fits'), ('a', REPEAT('x', 63), 'long'), ('a', REPEAT('x', 64), 'long');

CREATE TABLE `2fa keys` (id VARBINARY(40), made DATE, PRIMARY KEY (id, made));
INSERT INTO `2fa keys` VALUES
  (x'00FF', '2027-01-05'), (x'00FF00', '2027-01-05'), ('', '2027-01-05'),
  (LEFT(@bytes, 40), '2027-01-05');

CREATE TABLE unused (id CHAR(36) PRIMARY KEY, amount DECIMAL(4, 1), note TEXT CHARSET cp1250);
CREATE VIEW ignored AS SELECT id FROM invoice;
