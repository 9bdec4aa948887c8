import java.util.HashMap;
import java.util.Map;
import org.flywaydb.core.Flyway;
import org.flywaydb.core.api.MigrationInfo;
import org.flywaydb.core.api.configuration.FluentConfiguration;
import org.flywaydb.database.postgresql.PostgreSQLConfigurationExtension;

/** Runs one command of Flyway. The other arguments are its settings, such as {@code url=jdbc:postgresql://…}. */
public class Migrate {
    public static void main(String[] arguments) {
        Map<String, String> settings = new HashMap<>();
        for (int at = 1; at < arguments.length; at++) {
            String[] setting = arguments[at].split("=", 2);
            settings.put("flyway." + setting[0], setting[1]);
        }

        // Without Jackson, Flyway cannot read this setting from a map.
        boolean isTransactional = !"false".equals(settings.remove("flyway.postgresql.transactional.lock"));
        FluentConfiguration configuration = Flyway.configure().configuration(settings);
        configuration.getConfigurationExtension(PostgreSQLConfigurationExtension.class).setTransactionalLock(isTransactional);

        Flyway flyway = configuration.load();
        switch (arguments[0]) {
            case "migrate" -> System.out.println("applied " + flyway.migrate().migrationsExecuted);
            case "validate" -> flyway.validate();
            case "repair" -> flyway.repair();
            case "baseline" -> flyway.baseline();
            case "clean" -> flyway.clean();
            case "info" -> {
                for (MigrationInfo migration : flyway.info().all()) {
                    System.out.println("version " + migration.getVersion() + " " + migration.getState());
                }
            }
            default -> throw new IllegalArgumentException("unknown command " + arguments[0]);
        }
    }
}
