import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import javax.servlet.http.HttpServlet;
import javax.servlet.http.HttpServletRequest;
import javax.servlet.http.HttpServletResponse;

public class NotesServlet extends HttpServlet {
    private final File uploads = new File("uploads");
    private final String page;

    NotesServlet(String page) {
        this.page = page.replace("{{ greeting }}", System.getenv("GREETING"));
    }

    @Override
    protected void doGet(HttpServletRequest request, HttpServletResponse response) throws IOException {
        if (request.getRequestURI().equals("/export")) {
            for (File file : uploads.listFiles()) {
                response.getWriter().println(Files.readString(file.toPath()));
            }
            return;
        }

        if (request.getRequestURI().equals("/report")) {
            try {
                Thread.sleep(3000);
            } catch (InterruptedException e) {
                throw new IOException(e);
            }
        }

        response.setContentType("text/html");
        response.getWriter().print(page.replace("{{ count }}", String.valueOf(uploads.list().length)));
    }

    @Override
    protected void doPost(HttpServletRequest request, HttpServletResponse response) throws IOException {
        String name = new File(request.getParameter("name")).getName();
        Files.write(new File(uploads, name).toPath(), request.getInputStream().readAllBytes());
        response.getWriter().println("saved");
    }
}
