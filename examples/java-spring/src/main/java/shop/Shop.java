package shop;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** Books seats for the lines that you type, such as "42 alice". Start it twice, and book the same seat in both. */
@SpringBootApplication(proxyBeanMethods = false)
class Shop {
    public static void main(String[] arguments) throws IOException, InterruptedException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var context = SpringApplication.run(Shop.class, arguments)) {
            Seats seats = context.getBean(Seats.class);
            System.out.println("Type a seat and a guest.");
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ", 2);
                if (words.length < 2) continue;
                System.out.println(seats.book(words[0], words[1], () -> {
                    System.out.println("Press Enter to pay.");
                    input.lines().findFirst().orElseThrow();
                }));
            }
        }
    }
}
