// Prints the metadata of PostgreSQL's JDBC driver, and sends times back that it has read. Argument: the port.

import java.sql.*;

public class Metadata {
    static void print(ResultSet rows) throws SQLException {
        while (rows.next()) {
            for (int at = 1; at <= rows.getMetaData().getColumnCount(); at++) {
                System.out.print(rows.getString(at) + "|");
            }
            System.out.println();
        }
    }

    static void find(ResultSet rows, int column, String value) throws SQLException {
        while (rows.next()) if (value.equals(rows.getString(column))) System.out.println(value);
    }

    public static void main(String[] arguments) throws SQLException {
        String address = "jdbc:postgresql://127.0.0.1:" + arguments[0] + "/0?user=default";
        try (Connection connection = DriverManager.getConnection(address)) {
            DatabaseMetaData catalog = connection.getMetaData();
            System.out.println(connection.getSchema() + connection.getTransactionIsolation());
            System.out.println(catalog.getMaxColumnNameLength());
            System.out.println(catalog.getDefaultTransactionIsolation() + " " + (catalog.getSQLKeywords() != null));
            find(catalog.getCatalogs(), 1, "0");
            find(catalog.getTypeInfo(), 1, "timestamptz");
            find(catalog.getTablePrivileges(null, "public", "orders"), 6, "SELECT");
            print(catalog.getSchemas(null, "public"));
            for (String table : new String[] {"customers", "orders", "paid"}) {
                print(catalog.getTables(null, "public", table, null));
                print(catalog.getColumns(null, "public", table, "%"));
                print(catalog.getPrimaryKeys(null, "public", table));
                print(catalog.getImportedKeys(null, "public", table));
                print(catalog.getExportedKeys(null, "public", table));
                print(catalog.getIndexInfo(null, "public", table, false, true));
                print(catalog.getBestRowIdentifier(null, "public", table, 0, true));
            }
            print(catalog.getFunctions(null, "public", "%"));
            print(catalog.getProcedures(null, "public", "%"));
            print(catalog.getUDTs(null, "public", "%", new int[] {Types.DISTINCT}));

            for (String column : new String[] {"placed", "shipped", "day"}) {
                ResultSet rows = connection.createStatement().executeQuery(
                    "SELECT " + column + " FROM orders WHERE id IN (2, 11, 30, 31, 33) ORDER BY id");
                PreparedStatement query = connection.prepareStatement(
                    "SELECT id FROM orders WHERE " + column + " = ? ORDER BY id");
                while (rows.next()) {
                    System.out.println(rows.getMetaData().getColumnTypeName(1) + " " + rows.getTimestamp(1));
                    query.setTimestamp(1, rows.getTimestamp(1));
                    print(query.executeQuery());
                    query.setObject(1, rows.getObject(1));
                    print(query.executeQuery());
                }
            }
            PreparedStatement query = connection.prepareStatement(
                "SELECT id, placed::date FROM orders WHERE id = ANY(?) ORDER BY id");
            query.setArray(1, connection.createArrayOf("int8", new Long[] {2L, 3L}));
            print(query.executeQuery());
        }
    }
}
