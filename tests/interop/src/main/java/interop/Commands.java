package interop;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * The commands a program obeys: it reads one from each line of its input, words
 * with a space between them, and answers with one line. It ends when its input does.
 */
final class Commands {
    interface Command {
        Object run(String[] args) throws Exception;
    }

    private Commands() {}

    /** Runs the commands of several tables. A name must not appear in more than one. */
    static void obey(List<Map<String, Command>> tables) throws IOException {
        obey(tables.stream().flatMap(table -> table.entrySet().stream())
            .collect(Collectors.toMap(Map.Entry::getKey, Map.Entry::getValue)));
    }

    static void obey(Map<String, Command> commands) throws IOException {
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            String[] words = line.split(" ");
            System.out.println(answer(commands, words[0], Arrays.copyOfRange(words, 1, words.length)));
        }
    }

    private static String answer(Map<String, Command> commands, String name, String[] args) {
        Command command = commands.get(name);
        if (command == null) {
            return "error: no such command";
        }
        try {
            return String.valueOf(command.run(args));
        } catch (Exception e) {
            e.printStackTrace();
            return "error: " + e.toString().replace('\n', ' ');
        }
    }
}
