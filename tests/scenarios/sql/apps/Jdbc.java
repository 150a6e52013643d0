// Uses PostgreSQL's JDBC driver, and prints what it gets. Arguments: the URL, and a query that does not end.

import java.math.BigDecimal;
import java.sql.*;

public class Jdbc {
    static void print(ResultSet rows, String... columns) throws SQLException {
        while (rows.next()) {
            var line = new java.util.StringJoiner("|");
            for (String column : columns) line.add(String.valueOf(rows.getObject(column)));
            System.out.println(line);
        }
    }

    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = DriverManager.getConnection(arguments[0])) {
            DatabaseMetaData catalog = connection.getMetaData();
            print(catalog.getSchemas(), "TABLE_SCHEM");
            print(catalog.getTables(null, "public", "%u%", new String[] {"TABLE", "VIEW"}), "TABLE_NAME", "TABLE_TYPE");
            print(catalog.getColumns(null, "public", "users", "%"), "COLUMN_NAME", "TYPE_NAME");

            PreparedStatement query = connection.prepareStatement(
                "SELECT age, born, ? AS price FROM users WHERE age > ? AND city = ? AND born >= ? AND born < ?");
            query.setBigDecimal(1, new BigDecimal("-12345.060"));
            query.setInt(2, 10);
            query.setString(3, "Oslo");
            query.setDate(4, Date.valueOf("2008-03-25"));
            query.setTimestamp(5, Timestamp.valueOf("2020-01-01 10:00:00"));
            System.out.println(query.getMetaData().getColumnTypeName(2));
            // After five runs, the driver keeps the statement and asks for binary values.
            for (int run = 0; run < 7; run++) print(query.executeQuery(), "age", "born", "price");

            Statement statement = connection.createStatement();
            statement.setQueryTimeout(1);
            try {
                statement.executeQuery(arguments[1]);
            } catch (SQLException error) {
                System.out.println(error.getSQLState());
            }
            connection.setAutoCommit(false);
            statement.setQueryTimeout(0);
            statement.setFetchSize(2);
            print(statement.executeQuery("SELECT age FROM users ORDER BY age"), "age");
            connection.commit();
            System.out.println(connection.isValid(0));
        }
    }
}
