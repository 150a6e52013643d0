// Sends times back that it has read with PostgreSQL's JDBC driver, and prints the rows found. Argument: the port.

import java.sql.*;

public class Times {
    static void printIds(PreparedStatement query) throws SQLException {
        ResultSet rows = query.executeQuery();
        while (rows.next()) System.out.print(" " + rows.getLong(1));
    }

    public static void main(String[] arguments) throws SQLException {
        String url = "jdbc:postgresql://127.0.0.1:" + arguments[0] + "/0?user=default";
        try (Connection connection = DriverManager.getConnection(url)) {
            // PostgreSQL has no such setting.
            String dialect = System.getProperty("dialect");
            ResultSet version = connection.createStatement().executeQuery("SELECT version()");
            if (dialect != null && version.next() && version.getString(1).contains("Marline")) {
                connection.createStatement().execute("SET sql_dialect = " + dialect);
            }
            for (String column : new String[] {"placed", "shipped", "day"}) {
                // Some of these orders are in the hours in which the clocks change.
                ResultSet rows = connection.createStatement().executeQuery(
                    "SELECT " + column + " FROM orders WHERE id IN (2, 10, 11, 12, 13, 30, 31, 32, 33) ORDER BY id");
                // After five runs, the driver keeps the statement and uses the types that are described to it.
                PreparedStatement query = connection.prepareStatement(
                    "SELECT id FROM orders WHERE " + column + " = ? ORDER BY id");
                while (rows.next()) {
                    System.out.print(column + " " + rows.getString(1) + ":");
                    query.setTimestamp(1, rows.getTimestamp(1));
                    printIds(query);
                    query.setObject(1, rows.getObject(1));
                    printIds(query);
                    System.out.println();
                }
            }
            var query = connection.prepareStatement("SELECT id FROM orders WHERE id = ANY(?) ORDER BY id");
            query.setArray(1, connection.createArrayOf("int8", new Long[] {3L, null, 5L}));
            printIds(query);
            var columns = connection.createStatement().executeQuery("SELECT total FROM orders").getMetaData();
            System.out.println(" numeric(" + columns.getPrecision(1) + ", " + columns.getScale(1) + ")");
        }
    }
}
