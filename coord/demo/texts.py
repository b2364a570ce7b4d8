"""The sample files that `coord demo texts` writes, for `coord demo index` to index.

They are the beginnings of some poems in the public domain, in UTF-8, UTF-16 and UTF-32.
"""

from attrs import frozen


@frozen
class Text:
    """One file: its name, the author, the encoding, and the text."""

    name: str
    author: str
    encoding: str
    body: str

    @property
    def content(self) -> bytes:
        """The bytes of the file."""
        return self.body.encode(self.encoding)

    @property
    def about(self) -> str:
        """The author and the encoding."""
        return f"{self.author}, in {self.encoding}"


TEXTS = (
    Text(
        "blake.txt",
        "William Blake, The Tyger",
        "utf-8-sig",
        "Tyger Tyger, burning bright,\r\nIn the forests of the night;\r\n"
        "What immortal hand or eye,\r\nCould frame thy fearful symmetry?\r\n",
    ),
    Text(
        "goethe.txt",
        "Johann Wolfgang von Goethe, Ein Gleiches",
        "utf-8",
        "Über allen Gipfeln\r\nIst Ruh,\r\nIn allen Wipfeln\r\nSpürest du\r\nKaum einen Hauch;\r\n"
        "Die Vögelein schweigen im Walde.\r\nWarte nur, balde\r\nRuhest du auch.\r\n",
    ),
    Text(
        "homer.txt",
        "Homer, Odyssey",
        "utf-16",
        "Ἄνδρα μοι ἔννεπε, Μοῦσα, πολύτροπον, ὃς μάλα πολλὰ\n"
        "πλάγχθη, ἐπεὶ Τροίης ἱερὸν πτολίεθρον ἔπερσε·\n",
    ),
    Text(
        "kabir.txt",
        "Kabir",
        "utf-8",
        "बुरा जो देखन मैं चला, बुरा न मिलिया कोय।\nजो दिल खोजा आपना, मुझसे बुरा न कोय।\n",
    ),
    Text(
        "kim-sowol.txt",
        "Kim Sowol, Azaleas",
        "utf-8",
        "나 보기가 역겨워\n가실 때에는\n말없이 고이 보내 드리우리다.\n\n"
        "영변에 약산\n진달래꽃\n아름 따다 가실 길에 뿌리우리다.\n",
    ),
    Text(
        "lermontov.txt",
        "Mikhail Lermontov, The Sail",
        "utf-8",
        "Белеет парус одинокой\r\nВ тумане моря голубом!..\r\n"
        "Что ищет он в стране далекой?\r\nЧто кинул он в краю родном?..\r\n",
    ),
    Text(
        "li-bai.txt",
        "Li Bai, Quiet Night Thought",
        "utf-8",
        "床前明月光，\n疑是地上霜。\n举头望明月，\n低头思故乡。\n",
    ),
    Text(
        "matsuo-basho.txt",
        "Matsuo Bashō",
        "utf-8",
        "古池や蛙飛びこむ水の音\r\n閑さや岩にしみ入る蝉の声\r\n夏草や兵どもが夢の跡\r\n",
    ),
    Text(
        "mickiewicz.txt",
        "Adam Mickiewicz, Pan Tadeusz",
        "utf-8",
        "Litwo! Ojczyzno moja! ty jesteś jak zdrowie;\nIle cię trzeba cenić, ten tylko się dowie,\n"
        "Kto cię stracił. Dziś piękność twą w całej ozdobie\n"
        "Widzę i opisuję, bo tęsknię po tobie.\n",
    ),
    Text(
        "mutanabbi.txt",
        "Al-Mutanabbi",
        "utf-8",
        "الخيل والليل والبيداء تعرفني\r\nوالسيف والرمح والقرطاس والقلم\r\n",
    ),
    Text(
        "pushkin.txt",
        "Alexander Pushkin, To ***",
        "utf-8",
        "Я помню чудное мгновенье:\nПередо мной явилась ты,\n"
        "Как мимолетное виденье,\nКак гений чистой красоты.\n",
    ),
    Text(
        "verlaine.txt",
        "Paul Verlaine, Chanson d'automne",
        "utf-32",
        "Les sanglots longs\nDes violons\nDe l’automne\nBlessent mon cœur\n"
        "D’une langueur\nMonotone.\n",
    ),
    Text(
        "wang-zhihuan.txt",
        "Wang Zhihuan, On the Stork Tower",
        "utf-8",
        "白日依山盡，\n黃河入海流。\n欲窮千里目，\n更上一層樓。\n",
    ),
)

PICTURE = b"GIF89a\1\0\1\0\0\0\0;"  # not a text
