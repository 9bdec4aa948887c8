// Apache Iceberg's REST catalog over SQLite: Catalog TLS_PORT PLAIN_PORT WAREHOUSE CLIENT_SECRET [NAME=VALUE ...]
//
// The TLS port needs an OAuth token. The properties are issued with each table.

import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.File;
import java.io.IOException;
import java.util.Arrays;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import org.apache.iceberg.Files;
import org.apache.iceberg.io.*;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.*;
import org.apache.iceberg.rest.responses.*;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.server.ServerConnector;
import org.eclipse.jetty.util.ssl.SslContextFactory;

public class Catalog {
    // A token expires after this many requests, so that sinks must renew it.
    static final int TOKEN_USES = 20;

    public static void main(String[] arguments) throws Exception {
        var catalog = new JdbcCatalog(properties -> new MetadataFiles(), null, true);
        catalog.initialize("lake", Map.of("uri", "jdbc:sqlite:catalog.db", "clients", "1", "warehouse", arguments[2]));
        var adapter = new RESTCatalogAdapter(catalog) {
            @Override
            protected <T extends RESTResponse> T execute(
                    HTTPRequest request, Class<T> type, Consumer<ErrorResponse> errors, Consumer<Map<String, String>> headers) {
                T response = super.execute(request, type, errors, headers);
                if (response instanceof LoadTableResponse table && request.headers().contains("X-Iceberg-Access-Delegation")) {
                    Arrays.stream(arguments).skip(4).map(pair -> pair.split("=", 2)).forEach(pair -> table.config().put(pair[0], pair[1]));
                }
                return response;
            }
        };

        var tls = new SslContextFactory.Server();
        tls.setKeyStorePath("server.p12");
        tls.setKeyStorePassword("test");
        var server = new Server();
        ServerConnector[] connectors = {new ServerConnector(server, tls), new ServerConnector(server)};
        for (int at = 0; at < connectors.length; at++) {
            connectors[at].setHost("127.0.0.1");
            connectors[at].setPort(Integer.parseInt(arguments[at]));
        }

        var context = new ServletContextHandler();
        context.addServlet(withSignIn(adapter, arguments[3]), "/*");
        server.setConnectors(connectors);
        server.setHandler(context);
        server.start();
    }

    static RESTCatalogServlet withSignIn(RESTCatalogAdapter adapter, String secret) {
        var uses = new ConcurrentHashMap<>(Map.of("Bearer permanent", Integer.MAX_VALUE));
        return new RESTCatalogServlet(adapter) {
            @Override
            protected void service(HttpServletRequest request, HttpServletResponse response) throws ServletException, IOException {
                if (request.getRequestURI().equals("/v1/oauth/tokens") && secret.equals(request.getParameter("client_secret"))) {
                    var token = UUID.randomUUID();
                    uses.put("Bearer " + token, TOKEN_USES);
                    response.getWriter().print("{\"token_type\": \"bearer\", \"access_token\": \"" + token + "\"}");
                } else if (request.isSecure() && uses.merge("" + request.getHeader("Authorization"), -1, Integer::sum) < 0) {
                    request.getInputStream().readAllBytes();
                    response.setStatus(401);
                } else {
                    super.service(request, response);
                }
            }
        };
    }

    // Only the catalog reads its metadata files, so those of tables in S3 can also be local.
    static class MetadataFiles implements FileIO {
        static File local(String url) { return new File(url.replaceFirst("^\\w+://", "")).getAbsoluteFile(); }
        public InputFile newInputFile(String url) { return Files.localInput(local(url)); }
        public OutputFile newOutputFile(String url) { return Files.localOutput(local(url)); }
        public void deleteFile(String url) { local(url).delete(); }
        public Map<String, String> properties() { return Map.of(); }
    }
}
