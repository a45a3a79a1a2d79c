import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.logging.FileHandler;
import java.util.logging.Logger;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.servlet.ServletContextHandler;
import org.eclipse.jetty.servlet.ServletHolder;

public class Application {
    static final Logger log = Logger.getLogger("notes");
    static final Properties settings = new Properties();

    public static void main(String[] args) throws Exception {
        log.addHandler(new FileHandler("logs/application.log", true));
        log.info("Starting the application");
        settings.load(Application.class.getResourceAsStream("application.properties"));

        Server server = new Server(Integer.parseInt(settings.getProperty("server.port")));
        Map<String, String> cache = warmUpCache();

        long minutes = Long.parseLong(settings.getProperty("cleanup.minutes"));
        Executors.newScheduledThreadPool(1).scheduleAtFixedRate(cache::clear, minutes, minutes, TimeUnit.MINUTES);

        String page = new String(Application.class.getResourceAsStream("index.html").readAllBytes());
        ServletContextHandler context = new ServletContextHandler();
        context.addServlet(new ServletHolder(new NotesServlet(page)), "/*");
        server.setHandler(context);
        server.setStopAtShutdown(true);
        server.start();
    }

    // It waits as a larger application works, so that the tests leave the processor to others.
    static Map<String, String> warmUpCache() throws InterruptedException {
        log.info("Warming up the cache");
        TimeUnit.SECONDS.sleep(Long.parseLong(settings.getProperty("cache.warmup.seconds")));
        return new LinkedHashMap<>(Integer.parseInt(settings.getProperty("cache.size")));
    }
}
